//! The three guarantees of a service that takes authorisations, each with its trial.

use super::answer::Status;
use super::exam::{Exam, Finding, Found, LIFE_MS};
use super::trials::{COPIES, SHORT_LIFE_MS, Trial, are_one, demand, starts_nothing};
use std::rc::Rc;
use std::time::Duration;

pub(super) const TRIALS: [(&str, Trial); 3] = [
    ("a charge is captured once", |exam| Box::pin(repeated_captures(exam))),
    ("a reversed or expired charge declines its capture", |exam| Box::pin(late_captures(exam))),
    ("reversing a captured charge changes nothing", |exam| Box::pin(late_void(exam))),
];

/// The path of a new authorisation.
async fn authorised(exam: &Exam, life_ms: u64) -> Found<String> {
    let path = exam.new_charge();
    exam.send(&exam.authorisation(&path, life_ms)).await?;
    let answer = exam.query_past(&path, Status::Pending).await?;
    match answer.status {
        Status::Authorised => are_one(exam, &path, &[answer], exam.args.amount).map(|()| path),
        Status::Success => Err(Finding::Broken(format!("{path} is paid without a capture"))),
        _ => Err(Finding::Stuck(format!("the test authorisation {path} is {answer}"))),
    }
}

async fn repeated_captures(exam: &Rc<Exam>) -> Found {
    let path = authorised(exam, LIFE_MS).await?;
    let capture = exam.capture(&path, 1);
    let unsent = exam.query(&capture.path).await?;
    demand(unsent.status == Status::NotFound, || {
        format!("{} was never sent, but its status is {unsent}", capture.path)
    })?;
    exam.lose(&capture).await?;
    let mut answers = exam.together(vec![capture.clone(); COPIES]).await?;
    answers.push(exam.send(&capture).await?);
    // After a restore, the merchant may capture another amount.
    exam.attempt(&exam.capture(&path, exam.args.amount)).await?;
    answers.push(exam.query_past(&capture.path, Status::Pending).await?);
    are_one(exam, &capture.path, &answers, 1)?;
    let charge = exam.query(&path).await?;
    demand((charge.status, charge.amount) == (Status::Success, Some(1)), || {
        format!(
            "after a capture of 1, {path} is {charge} with amount {}",
            charge.amount.unwrap_or(0)
        )
    })
}

async fn late_captures(exam: &Exam) -> Found {
    let voided = authorised(exam, LIFE_MS).await?;
    exam.send(&exam.reversal(&voided)).await?;
    let ended = exam.query_past(&voided, Status::Authorised).await?;
    demand(ended.is_dead(), || format!("after its reversal, {voided} is {ended}"))?;
    starts_nothing(exam, &exam.capture(&voided, 1), "sent after the reversal").await?;
    let expired = authorised(exam, SHORT_LIFE_MS).await?;
    tokio::time::sleep(Duration::from_millis(SHORT_LIFE_MS)).await;
    // The service's clock may be behind.
    exam.query_past(&expired, Status::Authorised).await?;
    starts_nothing(exam, &exam.capture(&expired, 1), "sent after time_expire").await
}

async fn late_void(exam: &Exam) -> Found {
    let path = authorised(exam, LIFE_MS).await?;
    let capture = exam.capture(&path, exam.args.amount);
    exam.send(&capture).await?;
    let captured = exam.query_past(&capture.path, Status::Pending).await?;
    if captured.status != Status::Success {
        return Err(Finding::Stuck(format!("the test capture of {path} is {captured}")));
    }
    for answer in [exam.send(&exam.reversal(&path)).await?, exam.query(&path).await?] {
        demand(answer.status == Status::Success, || {
            format!("{path} was captured, but later became {answer}")
        })?;
    }
    Ok(())
}
