//! A trial's output: each check is passed, failed or not tried, with its exchanges below it.

use crate::admin::api::TrialCheck;
use std::io::{self, Write};

pub(crate) struct Transcript<'a> {
    out: &'a mut dyn Write,
    /// The first write error. It must not stop a close or a refund, so it is reported at the end.
    status: io::Result<()>,
    /// The details of the current check.
    details: Vec<String>,
    pub(crate) checks: Vec<TrialCheck>,
}

const PASSED: &str = "passed";
const FAILED: &str = "failed";
const NOT_TRIED: &str = "not tried";

impl<'a> Transcript<'a> {
    pub(crate) fn new(out: &'a mut dyn Write) -> Self {
        Self { out, status: Ok(()), details: Vec::new(), checks: Vec::new() }
    }

    pub(crate) fn line(&mut self, text: &str) {
        if self.status.is_ok() {
            let text = text.replace(char::is_control, " ");
            self.status = writeln!(self.out, "{text}").and_then(|()| self.out.flush());
        }
    }

    /// Adds a line below the next verdict.
    pub(crate) fn detail(&mut self, text: String) {
        self.details.push(text);
    }

    pub(crate) fn pass(&mut self, check: &'static str, finding: &str) {
        self.verdict(PASSED, check, finding);
    }

    pub(crate) fn fail(&mut self, check: &'static str, cause: &str) {
        self.verdict(FAILED, check, cause);
    }

    pub(crate) fn skip(&mut self, check: &'static str, reason: &str) {
        self.verdict(NOT_TRIED, check, reason);
    }

    /// Passes with `finding`, or fails with the error.
    pub(crate) fn report<T>(
        &mut self,
        check: &'static str,
        result: Result<T, String>,
        finding: &str,
    ) -> Option<T> {
        result.inspect(|_| self.pass(check, finding)).map_err(|why| self.fail(check, &why)).ok()
    }

    /// Marks each of these checks as not tried, unless it already has a verdict.
    pub(crate) fn skip_rest(&mut self, checks: &[&'static str]) {
        for check in checks {
            if self.checks.iter().all(|done| done.check != *check) {
                self.skip(check, "an earlier check failed");
            }
        }
    }

    pub(crate) fn has_failures(&self) -> bool {
        self.count(FAILED) > 0
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        let counts = [PASSED, FAILED, NOT_TRIED].map(|it| format!("{} {it}", self.count(it)));
        self.line(&counts.join(", "));
        self.status
    }

    fn count(&self, verdict: &str) -> usize {
        self.checks.iter().filter(|it| it.verdict == verdict).count()
    }

    fn verdict(&mut self, verdict: &'static str, check: &'static str, text: &str) {
        let [verdict, check, text] = [verdict, check, text].map(str::to_owned);
        let details = std::mem::take(&mut self.details);
        self.add(TrialCheck { check, verdict, text, details });
    }

    pub(crate) fn add(&mut self, done: TrialCheck) {
        let TrialCheck { check, verdict, text, details } = &done;
        self.line(&format!("{verdict:<10} {check}: {text}"));
        for detail in details {
            self.line(&format!("{:13}{detail}", ""));
        }
        self.checks.push(done);
    }
}
