//! A drill's exit code, and the verdict that ends its text and begins its report.

use super::{Report, Verdict};
use crate::drill::worst_failure;
use loadgen_common::{Exit, Failure};
use loadgen_load::measure::sales::Sales;
use loadgen_load::report::Conclusion;

impl Report {
    /// Returns the drill's result. An audit failure takes precedence over the targets.
    pub(in crate::drill) fn verdict(&self) -> Result<(), Failure> {
        let no_data = || Failure::new(Exit::Invalid, "no data: nothing was audited");
        self.audit.as_ref().ok_or_else(no_data)?.verdict()?;
        let failed = || self.targets.iter().filter(|target| target.fails());
        let missed = || failed().filter(|target| target.has_data);
        // A measured miss is reported in preference to missing data.
        if let Some(Verdict { target, measured, .. }) = missed().next() {
            let text =
                format!("{} targets missed: {target}, measured {measured}", missed().count());
            return Err(Failure::new(Exit::Missed, text));
        }
        match failed().next() {
            Some(unknown) => Err(Failure::new(Exit::Invalid, unknown.explanation())),
            None if self.passed => Ok(()),
            None => Err(no_data()),
        }
    }

    /// Sums up an evaluated drill.
    pub(in crate::drill) fn conclude(&mut self, ended: Result<(), Failure>) {
        // An abort explains all missing data.
        let unmet = self.targets.iter().filter(|it| !it.met && (it.has_data || ended.is_ok()));
        let mut lines: Vec<_> = unmet.map(Verdict::explanation).collect();
        if let Some(all) = self.losses.map(|it| it.total()).filter(|it| it.lost > 0) {
            let (allowed, lost) = (all.lost - all.unexpected, all.lost);
            lines.push(format!("this drill allows {allowed} of its {lost} unsuccessful sales"));
        }
        if ended.is_err() && self.prepared.sweep.is_none() {
            lines.push("aborted: the sales of an unfinished repetition are not counted".to_owned());
        }
        let result = worst_failure(self.verdict(), ended);
        lines.retain(|line| !result.as_ref().is_err_and(|it| it.message == *line));
        self.conclusion = Some(Conclusion::new(&result, &Self::sales([&*self]), lines));
    }

    /// The sales of all repetitions of these drills.
    pub(in crate::drill) fn sales<'a>(drills: impl IntoIterator<Item = &'a Self>) -> Sales {
        let mut all = Sales::default();
        for drill in drills {
            drill.repetitions.iter().for_each(|it| all.add(&it.found.sales));
            let steps =
                drill.prepared.sweep.iter().flat_map(|it| it.search.iter().chain(&it.steps));
            steps.for_each(|it| all.add(&it.sales));
        }
        all
    }
}

impl Verdict {
    pub(super) fn explanation(&self) -> String {
        let Self { target, measured, remedy, .. } = self;
        match self.has_data || self.waived {
            true => format!("{} {target} (measured {measured})", self.label()),
            false => format!("cannot check {target} ({measured}): {remedy}"),
        }
    }
}
