//! Prints a run's result as text.

use super::{Conclusion, Percentiles, Report};
use crate::measure::sales::joined;

impl Report {
    /// Prints the summary.
    pub fn print(&self) {
        let label = match (self.interrupted, self.closed_loop) {
            (true, _) => " (interrupted)",
            (_, true) => " (closed loop: uncorrected)",
            _ => "",
        };
        if self.warmup_s > 0.0 {
            println!("\nThe first {:.1} s are warm-up and are not measured.", self.warmup_s);
        }
        println!(
            "\n{:.0} requests/s offered, {:.0} sales/s completed over {:.1} s{label}",
            self.offered_rate,
            self.completed_rate,
            self.duration_s - self.warmup_s,
        );
        println!(
            "sent {}, accepted {}, rejected {}, unanswered {}, not sent {}, skipped {}, retried {}",
            self.sent,
            self.ok,
            self.rejected,
            self.timed_out,
            self.not_sent,
            self.skipped,
            self.resent
        );
        if self.throttled > 0 {
            println!("{} were not sent because an overloaded site said THROTTLE", self.throttled);
        }
        self.print_latencies();
        println!("responses {}", joined(&self.by_code));
        println!("states    {}", joined(&self.by_state));
        let late = |us: Option<u64>| us.unwrap_or(0);
        println!(
            "generator {:.2} CPU s, {:.2} us per request, paced by {}, late p50 {} p99 {} max {} us: {}",
            self.cpu_s,
            self.cpu_us_per_request,
            self.pace.as_deref().unwrap_or("the responses"),
            late(self.generator.own_lateness_us.p50),
            late(self.generator.own_lateness_us.p99),
            late(self.generator.own_lateness_us.max),
            self.generator
                .reason
                .as_deref()
                .or(self.generator.note.as_deref())
                .unwrap_or("kept up"),
        );
        println!("host      {}", self.host);
        if let Some(sustained) = &self.sustained {
            sustained.print();
        }
        if let Some(events) = &self.events {
            println!("events    {events}");
        }
        for verdict in &self.goals {
            println!("goal      {verdict}");
        }
    }

    /// Prints the verdict that ends the text.
    pub fn print_conclusion(&self) {
        self.conclusion.iter().for_each(Conclusion::print);
    }

    fn print_latencies(&self) {
        println!(
            "\n{:<22}{:>10}{:>10}{:>10}{:>10}{:>10}  ms",
            "latency", "p50", "p90", "p99", "p99.9", "max"
        );
        for (name, latency) in self.latencies() {
            print_row(&name, latency);
        }
        println!(
            "Outcome: from the planned send time until a sale's outcome is known. Goals use this.\n\
             Planned: from that time to the first response, which may be PROCESSING.\n  \
             Both include queueing behind a stall, and count errors as infinitely slow.\n\
             Admitted: excludes rejected and unsent requests.\n\
             Raw: measured from the actual send time, so it hides that queueing.\n"
        );
    }
}

impl Report {
    /// The rows of the latency table. The admitted row appears only if it differs from the total.
    pub(super) fn latencies(&self) -> Vec<(String, &Percentiles)> {
        let mut rows = vec![
            ("outcome".to_owned(), &self.outcome_latency_us),
            ("planned, all".to_owned(), &self.latency_us),
        ];
        if self.rejected + self.not_sent > 0 {
            rows.push(("planned, admitted".to_owned(), &self.latency_admitted_us));
        }
        rows.push(("raw, admitted".to_owned(), &self.latency_raw_us));
        rows.push(("send delay".to_owned(), &self.lateness_us));
        if self.rejected > 0 {
            rows.push(("time to rejection".to_owned(), &self.rejection_latency_us));
        }
        if self.operations.len() > 1 {
            for (name, operation) in &self.operations {
                rows.push((format!("planned, {name}"), &operation.latency_us));
                if operation.rejected + operation.not_sent > 0 {
                    rows.push(("  admitted".to_owned(), &operation.latency_admitted_us));
                }
            }
        }
        rows
    }
}

fn print_row(name: &str, percentiles: &Percentiles) {
    let ms = |us: Option<u64>| match us {
        Some(us) => format!("{:.3}", us as f64 / 1_000.0),
        None if percentiles.count == 0 => "-".to_owned(),
        None => "infinite".to_owned(),
    };
    println!(
        "{name:<22}{:>10}{:>10}{:>10}{:>10}{:>10}",
        ms(percentiles.p50),
        ms(percentiles.p90),
        ms(percentiles.p99),
        ms(percentiles.p999),
        ms(percentiles.max),
    );
}
