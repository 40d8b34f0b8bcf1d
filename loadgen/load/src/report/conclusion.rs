//! The verdict that ends a command's output and begins its HTML report.

use crate::measure::sales::Sales;
use loadgen_common::{Exit, Failure};
use serde::Serialize;

/// A verdict with its explanation. The HTML report reads it from a result's `conclusion` field.
#[derive(Clone, Debug, Serialize)]
pub struct Conclusion {
    /// Whether the run passed, or `None` if it had no goals.
    passed: Option<bool>,
    headline: String,
    lines: Vec<String>,
}

impl Conclusion {
    /// Sums up a command's result. `lines` has each missed goal, and any advice.
    pub fn new(
        result: &Result<(), Failure>,
        sales: &Sales,
        lines: impl IntoIterator<Item = String>,
    ) -> Self {
        let headline = match result {
            Ok(()) => "PASSED".to_owned(),
            Err(Failure { exit: Exit::Invalid, message }) => format!("INVALID: {message}"),
            Err(failure) => format!("FAILED: {}", failure.message),
        };
        let lines = [sales.to_string()].into_iter().chain(lines).collect();
        Self { passed: Some(result.is_ok()), headline, lines }
    }

    /// A run without goals exits with 0 even if its sales fail, so it must not read as a pass.
    pub(crate) fn without_goals(self) -> Self {
        match self.passed {
            Some(true) => Self { passed: None, headline: "no --goal was set".to_owned(), ..self },
            _ => self,
        }
    }

    /// Prints the verdict and its explanation.
    pub fn print(&self) {
        println!("\nverdict   {}", self.headline);
        self.lines.iter().for_each(|line| println!("          {line}"));
    }
}
