//! A page of metrics in Prometheus's text format (version 0.0.4).
//!
//! Each scrape builds a page from the current values. The library's own histograms and families
//! are not used for recording, because they take a lock.

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Metric, Registry};
use std::fmt;

pub use prometheus_client::encoding::prometheus_text::CONTENT_TYPE;

/// The metrics of one scrape.
pub struct Page(Registry);

impl Page {
    /// Creates a page whose names begin with `prefix`, and whose series have any given `site`.
    pub fn new(prefix: &str, site: Option<u16>) -> Self {
        let label = site.map(|site| ("site".into(), site.to_string().into()));
        Self(Registry::with_prefix_and_labels(prefix, label.into_iter()))
    }

    /// Adds a metric. The name of a counter gains `_total`.
    pub fn add<M: Metric + TypedMetric>(&mut self, name: &str, help: &str, series: Series<M>) {
        // The library appends a full stop.
        self.0.register(name, help.trim().trim_end_matches('.'), series);
    }

    /// Appends the page's text.
    pub fn write(&self, out: &mut String) {
        // Writing to a String cannot fail.
        let _ = prometheus_text::encode(out, &self.0);
    }
}

/// Values with their labels. Unlike the library's `Family`, it keeps their order, and is described
/// on the page even while it is empty.
#[derive(Debug)]
pub struct Series<T>(Vec<(Labels, T)>);

type Labels = Vec<(&'static str, String)>;

impl<T: Copy> Series<T> {
    /// Replaces each value by the series that are read from it, whose labels follow its own.
    pub fn each<M>(&self, read: impl Fn(T) -> Series<M>) -> Series<M> {
        let mut all = Vec::new();
        for (outer, source) in &self.0 {
            for (inner, value) in read(*source).0 {
                all.push(([outer.clone(), inner].concat(), value));
            }
        }
        Series(all)
    }
}

impl<M: EncodeMetric + TypedMetric> EncodeMetric for Series<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (labels, value) in &self.0 {
            value.encode(encoder.encode_family(labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

/// A value without labels.
pub fn one<T>(value: T) -> Series<T> {
    Series(vec![(Vec::new(), value)])
}

/// Values that one label tells apart, each after its text for that label.
pub fn by<L: ToString, T>(label: &'static str, all: impl IntoIterator<Item = (L, T)>) -> Series<T> {
    Series(all.into_iter().map(|(text, value)| (vec![(label, text.to_string())], value)).collect())
}

/// A total that only grows.
pub fn counter<N>(total: N) -> Series<ConstCounter<N>> {
    one(ConstCounter::new(total))
}

/// A value that goes up and down.
pub fn gauge<N>(value: N) -> Series<ConstGauge<N>> {
    one(ConstGauge::new(value))
}

/// A gauge that is 1 or 0.
pub fn flag(is_set: bool) -> Series<ConstGauge<u64>> {
    gauge(u64::from(is_set))
}

/// A histogram. `counts` are not cumulative, and end with the count above the last bound.
pub fn histogram(
    bounds: impl IntoIterator<Item = f64>,
    counts: impl IntoIterator<Item = u64>,
    sum: f64,
) -> Series<Buckets> {
    one(Buckets { counts: bounds.into_iter().chain([f64::INFINITY]).zip(counts).collect(), sum })
}

/// One reading of a histogram.
#[derive(Debug)]
pub struct Buckets {
    counts: Vec<(f64, u64)>,
    sum: f64,
}

impl TypedMetric for Buckets {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Buckets {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let count: u64 = self.counts.iter().map(|(_, n)| n).sum();
        encoder.encode_histogram::<NoLabelSet>(self.sum, count, &self.counts, None)
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

/// Defines a struct of metrics, and its function `export`. A field with `=> "name"` is exported by
/// its method `series`, which gets the arguments of `with`. The first line of the field's
/// documentation is the metric's description, which operators read.
macro_rules! exported {
    ($(#[$doc:meta])* pub struct $group:ident {$(
        #[doc = $help:literal] $(#[doc = $note:literal])*
        $vis:vis $field:ident: $kind:ty $(=> $name:literal $(with($($argument:expr),*))?)?,
    )*}) => {
        $(#[$doc])*
        #[derive(Default)]
        pub struct $group {
            $(#[doc = $help] $(#[doc = $note])* $vis $field: $kind,)*
        }

        impl $group {
            pub(crate) fn export(
                page: &mut $crate::metrics::page::Page,
                all: &$crate::metrics::page::Series<&Self>,
            ) {
                $($(page.add($name, $help, all.each(|it| it.$field.series($($($argument),*)?)));)?)*
            }
        }
    };
}
pub(super) use exported;
