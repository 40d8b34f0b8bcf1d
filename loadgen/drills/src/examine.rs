//! `loadgen examine`: acts as the switch towards a provider of `kind = "http"`, and reports which
//! guarantees of `docs/providers/own-service.md` it violates. A *trial* tests one guarantee.
//!
//! It follows that page and its OpenAPI file, and shares no code with the switch's adapter.

mod captures;
mod exam;
mod response;
mod target;
mod trials;

use clap::{Args, ValueEnum, value_parser};
use data_encoding::HEXUPPER;
use exam::{Exam, Finding, TrialResult};
use loadgen_common::units::{SECONDS, whole};
use loadgen_common::{Exit, Failure, Stop};
use loadgen_load::http::server::Url;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;
use target::Target;
use trials::{TRIALS, UNTESTABLE, WELL_FORMED};

/// The service, and the test charges that it gets.
#[derive(Args, Clone, Debug)]
pub struct ExamineArgs {
    /// The provider's URL, as in its channel's `access`.
    #[arg(value_parser = target::parse)]
    url: Url,
    /// The file with the account's token.
    #[arg(long, value_name = "FILE")]
    token: PathBuf,
    /// The product of the channel.
    #[arg(long, value_enum, default_value_t = Product::Charge)]
    product: Product,
    /// The channel has `reversible = false`.
    #[arg(long)]
    irreversible: bool,
    /// The channel has `authorise_max_h`: also try authorisations, captures and voids.
    #[arg(long, conflicts_with = "irreversible")]
    authorise: bool,
    /// Allow a provider on another machine. It gets about twenty real charges, and their refunds.
    #[arg(long)]
    moves_money: bool,
    /// A shell command that pays an order. It gets the offer's data as "$1".
    #[arg(long, value_name = "COMMAND")]
    payer: Option<String>,
    /// A payer token that the provider accepts repeatedly.
    #[arg(long, value_name = "TEXT")]
    payer_token: Option<String>,
    /// The amount of each charge, in minor units.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u64).range(2..=1_000_000))]
    amount: u64,
    /// The currency of each charge.
    #[arg(long, default_value = "CNY")]
    currency: String,
    /// The method of each charge. Default: MICROPAY, or QR_CODE for orders.
    #[arg(long, value_parser = ["WALLET", "CARD", "BANK", "MICROPAY", "QR_CODE"])]
    method: Option<String>,
    /// The merchant of each charge.
    #[arg(long, default_value = "M000001")]
    mch_id: String,
    /// The CAs that sign the provider's certificate. Default: the public ones.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// How long to wait for a response, and for a state to change.
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    #[arg(value_parser = whole::<u64>(SECONDS, 1..=600))]
    patience: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Product {
    Charge,
    Order,
}

impl ExamineArgs {
    fn patience(&self) -> Duration {
        Duration::from_secs(self.patience)
    }

    /// Whether a test charge can be paid.
    fn can_pay(&self) -> bool {
        self.product == Product::Charge || self.payer.is_some()
    }
}

/// Examines the provider, then undoes the trials' charges.
pub async fn run(args: &ExamineArgs, stop: &Stop) -> Result<(), Failure> {
    if !args.url.is_loopback() && !args.moves_money {
        return Err(Failure::usage(format_args!(
            "{} is not on this machine, and an examination sends real charges and refunds; \
             allow that with --moves-money",
            args.url.authority()
        )));
    }
    let token = token(&args.token)?;
    let target = Target::new(args.url.clone(), args.ca.as_deref())?;
    let mut run = [0; 10];
    aws_lc_rs::rand::fill(&mut run)
        .map_err(|_| Failure::environment("cannot generate random numbers"))?;
    let exam = Rc::new(Exam::new(args.clone(), target, token, HEXUPPER.encode(&run)));
    let interrupted = || Failure::new(Exit::Invalid, "the examination was interrupted");
    let verdict = tokio::select! {
        verdict = examine(&exam) => verdict,
        () = stop.notified() => Err(interrupted()),
    };
    tokio::select! {
        () = undo_charges(&exam) => verdict,
        () = stop.notified() => Err(interrupted()),
    }
}

fn token(path: &Path) -> Result<String, Failure> {
    let unusable = |why: &dyn std::fmt::Display| {
        Failure::usage(format_args!("cannot use the token in {}: {why}", path.display()))
    };
    let text = std::fs::read_to_string(path).map_err(|error| unusable(&error))?;
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(unusable(&"expected ASCII without spaces"));
    }
    Ok(token.to_owned())
}

async fn examine(exam: &Rc<Exam>) -> Result<(), Failure> {
    let mut tally = Tally::default();
    if let Err(finding) = check_ready(exam).await? {
        tally.record(WELL_FORMED, Err(finding));
        return tally.verdict();
    }
    let mut form = Ok(());
    let captures = captures::TRIALS.into_iter().filter(|_| exam.args.authorise);
    for (guarantee, trial) in captures.chain(TRIALS) {
        let mut result = trial(exam).await;
        if let Err(Finding::Malformed(why) | Finding::Rejected(_, why)) = &result {
            form = form.and(Err(Finding::Broken(why.clone())));
            result = Err(Finding::Stuck(why.clone()));
        }
        tally.record(guarantee, result);
    }
    tally.record(WELL_FORMED, form);
    for (guarantee, why) in UNTESTABLE {
        tally.record(guarantee, Err(Finding::Untested(why)));
    }
    tally.verdict()
}

/// Sends the switch's probe and one charge, since a provider that declines everything would pass
/// most trials. The inner error is a first response that the switch could not use.
async fn check_ready(exam: &Exam) -> Result<TrialResult, Failure> {
    match exam.send_once(&exam.get(&exam.new_charge())).await {
        Ok(_) => {}
        Err(Finding::Stuck(why)) => {
            let provider = exam.args.url.authority();
            return Err(Failure::environment(format_args!("cannot examine {provider}: {why}")));
        }
        Err(Finding::Rejected(401 | 403, why)) => {
            return Err(Failure::usage(format_args!("the provider rejected the token: {why}")));
        }
        Err(finding) => return Ok(Err(finding)),
    }
    println!("All IDs in this examination begin with {}.", exam.id_prefix);
    match trials::start(exam, &exam.charge(&exam.new_charge())).await {
        Err(Finding::Stuck(why) | Finding::Rejected(_, why)) => Err(Failure::new(
            Exit::Invalid,
            format_args!("{why}; check --payer-token, --amount, --method and the provider's clock"),
        )),
        started => Ok(started.map(drop)),
    }
}

async fn undo_charges(exam: &Exam) {
    let (charges, mut open) = (exam.charges(), 0);
    // After one timeout, each further charge would wait as long again.
    let mut responds = true;
    for charge in &charges {
        let ended = if responds { exam.undo(charge).await } else { Ok(false) };
        responds &= !matches!(ended, Err(Finding::Stuck(_)));
        if !matches!(ended, Ok(true)) {
            println!("May still need a refund: {charge}");
            open += 1;
        }
    }
    if open == 0 && !charges.is_empty() {
        println!(
            "According to the provider, none of the {} test charges needs a refund.",
            charges.len()
        );
    }
}

/// Prints and counts the findings.
#[derive(Default)]
struct Tally {
    broken: usize,
    stuck: usize,
}

impl Tally {
    fn record(&mut self, guarantee: &str, result: TrialResult) {
        match result {
            Ok(()) => println!("passed    {guarantee}"),
            Err(Finding::Untested(why)) => println!("untested  {guarantee}: {why}"),
            Err(Finding::Stuck(why)) => {
                self.stuck += 1;
                println!("STUCK     {guarantee}: {why}");
            }
            Err(Finding::Broken(why) | Finding::Malformed(why) | Finding::Rejected(_, why)) => {
                self.broken += 1;
                println!("BROKEN    {guarantee}: {why}");
            }
        }
    }

    fn verdict(&self) -> Result<(), Failure> {
        match (self.broken, self.stuck) {
            (0, 0) => Ok(()),
            (0, stuck) => Err(Failure::new(
                Exit::Invalid,
                format_args!("{stuck} of the checks did not finish"),
            )),
            (broken, _) => Err(Failure::new(
                Exit::Missed,
                format_args!("the provider violates {broken} of the required guarantees"),
            )),
        }
    }
}
