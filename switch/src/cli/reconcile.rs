//! `payswitch reconcile`: compares bills with the books, for one day or all that are pending.

mod ledger;
mod lost;
mod remote;
mod show;

use super::progress_line::ProgressLine;
use super::{Exit, Failure, print, print_err};
use crate::admin::client::WARNING;
use crate::admin::finance::bills::acceptances::parse_note;
use crate::bills::compare::{Ledger, Scope};
use crate::bills::results::Results;
use crate::bills::{self, Account, Accounts, ReconcileError, Reconciler, Report};
use crate::channel::bill::{Layout, UTC_OFFSET_MIN, csv};
use crate::channel::stored;
use crate::clock;
use crate::config::Config;
use crate::progress::Unit;
use books::Day;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
#[command(after_help = "Exit codes: 0 no differences, 1 differences, 2 invalid bill or usage, \
                        3 the bill or the books are not ready.")]
pub(super) struct ReconcileArgs {
    /// The provider, or csv for the channels of a `[[bills]]` entry.
    #[arg(long, value_parser = provider_parser())]
    service: Option<&'static Layout>,
    /// The merchant ID at the provider; at Alipay an app_id or the seller ID. With csv: the entry's
    /// name followed by the currency, such as cardsEUR.
    #[arg(long, requires = "service")]
    account: Option<String>,
    /// The bill's day: 2026-12-17, or yesterday (in Beijing). Without it, every day of every
    /// account that is missing, unfinished or different.
    #[arg(long, requires = "account", value_parser = day)]
    day: Option<Day>,
    /// Read the bill from this file instead of downloading it.
    #[arg(long, requires = "day", value_name = "FILE")]
    bill: Option<PathBuf>,
    /// The channel whose payments the bill covers, where the books name no account; may be
    /// repeated. Later runs remember it.
    #[arg(long, requires = "account", value_name = "NUMBER")]
    channel: Vec<u16>,
    /// Read the books from this directory instead of asking the site. The site's bills and alarms
    /// stay as they are.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep bills and results here; default: bills in the site's data_dir, with --dir nowhere.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Have this site reconcile or accept the day, from any host. Needs the role finance or
    /// operator.
    #[arg(long, requires = "day", conflicts_with_all = ["bill", "channel", "dir", "keep", "lost"], value_name = "ID")]
    site: Option<u16>,
    /// Accept the differences of the day's last run, or its missing bill, and clear the alarm.
    /// Needs the role finance or operator.
    #[arg(long, requires_all = ["day", "note"], conflicts_with_all = ["bill", "channel"])]
    accept: bool,
    /// The reason for accepting.
    #[arg(long, requires = "accept", value_parser = parse_note)]
    note: Option<String>,
    /// A viewer's or an operator's certificate chain, PEM; default: admin.admin_cert.
    #[arg(long, requires = "key", value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Its private key, PEM; default: admin.admin_key.
    #[arg(long, requires = "cert", value_name = "FILE")]
    key: Option<PathBuf>,
    /// After a restore: append the charges and refunds that the books lack to this CSV file, for
    /// `admin restore import`. With --service alone: from all bills that the restore needs.
    #[arg(long, requires = "service", conflicts_with = "accept", value_name = "FILE")]
    lost: Option<PathBuf>,
    /// One line of JSON for each day.
    #[arg(long)]
    json: bool,
}

fn provider_parser() -> impl TypedValueParser<Value = &'static Layout> {
    let kinds = PossibleValuesParser::new(Layout::all().map(|it| it.kind).chain([csv::KIND]));
    kinds.try_map(|kind| Layout::of(&kind).ok_or("unknown provider"))
}

pub(super) fn day(text: &str) -> Result<Day, &'static str> {
    match text {
        "yesterday" => Ok(Day::local(now_ms(), UTC_OFFSET_MIN).plus(-1)),
        _ => text.parse().map_err(|_| "expected a day like 2026-12-17, or yesterday"),
    }
}

fn now_ms() -> u64 {
    clock::now().wall_us / 1_000
}

impl From<ReconcileError> for Failure {
    fn from(error: ReconcileError) -> Self {
        match error {
            ReconcileError::Rejected(why) => Self::new(Exit::Usage, why),
            ReconcileError::NotReady(why) => Self::new(Exit::Environment, why),
        }
    }
}

/// `config` is the site's file, or why there is none. With `--dir`, it is optional.
pub(super) fn run(
    out: &mut impl Write,
    config: Result<PathBuf, Failure>,
    args: &ReconcileArgs,
) -> Result<(), Failure> {
    let is_csv = args.service.is_some_and(|it| it.kind == csv::KIND);
    if is_csv && (args.lost.is_some() || !args.channel.is_empty()) {
        return Err(Failure::new(Exit::Usage, "--lost and --channel do not apply to CSV bills"));
    }
    if args.site.is_some() || args.accept && args.dir.is_none() && args.keep.is_none() {
        return remote::run(out, &config?, args);
    }
    let config = match config {
        Err(_) if args.dir.is_some() => None,
        path => Some(load(&path?, args)?),
    };
    let accounts = config.as_ref().map(Accounts::of).unwrap_or_default();
    let scratch;
    let folder = match (&args.keep, &config) {
        (Some(folder), _) => folder.clone(),
        (None, Some(config)) if args.dir.is_none() => bills::folder(&config.data_dir),
        (None, _) => {
            scratch =
                tempfile::tempdir().map_err(|error| Failure::new(Exit::Environment, error))?;
            scratch.path().to_owned()
        }
    };
    let job = Job { args, config: config.as_ref(), accounts: &accounts, folder: &folder };
    match (job.named()?, args.day, &args.note) {
        (Some(account), Some(day), Some(note)) => job.accept(out, account, day, note),
        (Some(account), Some(day), None) => job.one_day(out, account, day),
        (named, ..) if args.lost.is_some() => job.all_lost(named),
        (named, ..) => job.all_pending(out, named),
    }
}

fn load(path: &Path, args: &ReconcileArgs) -> Result<Config, Failure> {
    let mut config = Config::load(path)?;
    if args.cert.is_some() {
        (config.admin.admin_cert, config.admin.admin_key) = (args.cert.clone(), args.key.clone());
    }
    Ok(config)
}

struct Job<'a> {
    args: &'a ReconcileArgs,
    config: Option<&'a Config>,
    accounts: &'a Accounts,
    /// Where bills and results are kept.
    folder: &'a Path,
}

impl Job<'_> {
    /// The account that the options name.
    fn named(&self) -> Result<Option<Account>, Failure> {
        let (Some(layout), Some(name)) = (self.args.service, &self.args.account) else {
            return Ok(None);
        };
        // Otherwise the site would expect its bills from now on, and report them as overdue.
        if self.accounts.is_global(layout, name) && !self.args.accept {
            let why = format!(
                "--account: {name} is a global account, which has no mainland bill: reconcile it \
                 from CSV files (docs/reference/csv-bills.md#wechat-pay-abroad)"
            );
            return Err(Failure::new(Exit::Usage, why));
        }
        let named = self.accounts.named(layout, name);
        let mut account = named.map_err(|why| Failure::new(Exit::Usage, why))?;
        if self.args.dir.is_none() && !self.args.accept {
            account.find_grants().map_err(ReconcileError::NotReady)?;
        }
        account.scope.channels.extend(&self.args.channel);
        account.scope.channels.sort_unstable();
        account.scope.channels.dedup();
        Ok(Some(account))
    }

    /// The errors of the selected providers' unusable keys.
    fn faults(&self) -> impl Iterator<Item = &str> {
        let faults = self.accounts.faults.iter().filter(|(kind, _)| self.is_chosen(kind));
        faults.map(|(_, fault)| &**fault)
    }

    fn is_chosen(&self, kind: &str) -> bool {
        self.args.service.is_none_or(|layout| layout.kind == kind)
    }

    /// Without all accounts, a run would skip bills, and a holder's bill would seem to differ.
    fn check_stored_accounts(&self) -> Result<(), Failure> {
        let (Some(why), Some(config)) = (&self.accounts.incomplete, self.config) else {
            return Ok(());
        };
        if self.args.service.is_some_and(|it| stored::fields(it.kind).is_empty()) {
            return Ok(());
        }
        let needs_no_site = self.args.dir.is_some() && self.args.account.is_some();
        if !needs_no_site && bills::stored_keys::is_marked(&config.data_dir) {
            return Err(Failure::new(Exit::Environment, why));
        }
        // The cluster may have stored its first keys while this site was down.
        print_err(format_args!("{WARNING} only key files are used: {why}"));
        Ok(())
    }

    fn ledger(&self) -> Result<Box<dyn Ledger>, Failure> {
        let ledger: Box<dyn Ledger> = match (&self.args.dir, self.config) {
            (Some(dir), _) => Box::new(ledger::Directory::open(dir, now_ms())?),
            (None, Some(config)) => Box::new(ledger::Site::new(config, self.folder)?),
            (None, None) => unreachable!("only --dir does without a configuration"),
        };
        self.check_stored_accounts()?;
        Ok(ledger)
    }

    fn one_day(&self, out: &mut impl Write, account: Account, day: Day) -> Result<(), Failure> {
        self.check_csv_name(&account.scope)?;
        let is_unknown = !account.can_download() && self.args.bill.is_none();
        if let Some(fault) = self.faults().next().filter(|_| is_unknown) {
            return Err(Failure::new(Exit::Usage, fault));
        }
        let (mut ledger, mut reconciler) =
            (self.ledger()?, Reconciler::open(self.folder, account, now_ms())?);
        if reconciler.is_partner() {
            if self.args.bill.is_some() {
                return Err(Failure::new(
                    Exit::Usage,
                    "--bill: specify the account as APP_ID/SELLER_ID",
                ));
            }
            let sellers = reconciler.find_sellers(day, self.accounts, &mut *ledger)?;
            if let Some(path) = &self.args.lost {
                lost::List::open(path)?.add_partner(reconciler.scope(), day)?;
            }
            return self.day_of_sellers(out, sellers, day);
        }
        let report = show_progress(reconciler.scope(), day)
            .during(|| reconciler.compare(day, self.args.bill.as_deref(), &mut *ledger))?;
        if let Some(path) = &self.args.lost {
            lost::List::open(path)?.add(reconciler.scope(), &report)?;
        }
        self.show(out, &reconciler, report)?.map_or(Ok(()), |exit| Err(Failure::new(exit, "")))
    }

    /// Rejects an unknown CSV bill, and lists the valid names.
    fn check_csv_name(&self, scope: &Scope) -> Result<(), Failure> {
        let known = self.accounts.all().filter(|it| it.scope.csv.is_some());
        let names = Vec::from_iter(known.map(|it| it.scope.name.as_str())).join(", ");
        if scope.layout.kind != csv::KIND || scope.csv.is_some() || names.is_empty() {
            return Ok(());
        }
        let why = format!("--account: unknown CSV bill {}; valid names: {names}", scope.name);
        Err(Failure::new(Exit::Usage, why))
    }

    fn day_of_sellers(
        &self,
        out: &mut impl Write,
        sellers: Vec<Account>,
        day: Day,
    ) -> Result<(), Failure> {
        if sellers.is_empty() && !self.args.json {
            print(out, format_args!("No seller had transactions on {day}.\n"))?;
        }
        let mut exits = Vec::new();
        for seller in sellers {
            let scope = seller.scope.clone();
            exits.extend(
                self.one_day(out, seller, day).err().map(|it| report_day_error(&scope, day, it)),
            );
            if !self.args.json {
                print(out, format_args!("\n"))?;
            }
        }
        most_urgent(exits)
    }

    /// Accepts a day's differences in the folder of `--keep`, which no site shares.
    fn accept(
        &self,
        out: &mut impl Write,
        account: Account,
        day: Day,
        note: &str,
    ) -> Result<(), Failure> {
        let names = ["SUDO_USER", "USER"].map(|name| std::env::var(name).ok());
        let by = names.into_iter().flatten().find(|name| !name.is_empty());
        let by = by.unwrap_or_else(|| format!("user {}", rustix::process::getuid().as_raw()));
        let mut reconciler = Reconciler::open(self.folder, account, now_ms())?;
        let differences = reconciler.accept(day, by, note.to_owned())?;
        show::acceptance(out, reconciler.scope(), day, differences, self.args.json)
    }

    /// Reconciles all pending days. One day's error does not stop the others.
    fn all_pending(&self, out: &mut impl Write, named: Option<Account>) -> Result<(), Failure> {
        let mut exits = Vec::new();
        let is_one_seller = named.as_ref().is_some_and(Account::needs_partner);
        let accounts = match named {
            // Only the service providers' days tell which of a seller's bills are due.
            Some(account) if is_one_seller => {
                self.accounts.all().filter(|it| it.is_partner()).cloned().chain([account]).collect()
            }
            Some(account) => vec![account],
            None => self.all_accounts(&mut exits)?,
        };
        // The site expects the bills even if its certificate is wrong.
        let mut ledger = self.ledger();
        let start_ms = ledger.as_mut().ok().and_then(|ledger| ledger.start_ms());
        let mut queue: BTreeMap<_, _> = accounts.into_iter().map(queued).collect();
        while let Some((_, account)) = queue.pop_first() {
            let opened = Reconciler::open(self.folder, account, now_ms());
            let pending = opened.and_then(|mut reconciler| {
                reconciler.skip_days_before(start_ms.unwrap_or(0));
                if let Some(day) = reconciler.sync_stored_keys(self.accounts)? {
                    let command = reconciler.scope().command(day);
                    print_err(format_args!(
                        "{WARNING} the keys of {} were removed, so its bills are skipped from {day} \
                         on. To reconcile one: {command} --bill FILE",
                        reconciler.scope().name
                    ));
                }
                Ok((reconciler.days_to_reconcile()?, reconciler))
            });
            let Ok((days, mut reconciler)) =
                pending.map_err(|it| exits.push(report_error(it.into())))
            else {
                continue;
            };
            let Ok(ledger) = &mut ledger else { continue };
            for day in days {
                if reconciler.is_partner() {
                    match reconciler.find_sellers(day, self.accounts, &mut **ledger) {
                        Ok(_) if is_one_seller => {}
                        Ok(sellers) => queue.extend(sellers.into_iter().map(queued)),
                        Err(error) => {
                            exits.push(report_day_error(reconciler.scope(), day, error.into()))
                        }
                    }
                    continue;
                }
                let line = show_progress(reconciler.scope(), day);
                let exit = match line.during(|| reconciler.compare_stored(day, &mut **ledger)) {
                    Ok(report) => self.show(out, &reconciler, report)?,
                    Err(error) => Some(report_day_error(reconciler.scope(), day, error.into())),
                };
                exits.extend(exit);
                if !self.args.json {
                    print(out, format_args!("\n"))?;
                }
                super::finish(out)?;
            }
        }
        ledger?;
        if exits.is_empty() && !self.args.json {
            print(out, format_args!("All due bills are reconciled.\n"))?;
        }
        most_urgent(exits)
    }

    /// The accounts of the channels, and those that were ever compared by file.
    fn all_accounts(&self, exits: &mut Vec<Exit>) -> Result<Vec<Account>, Failure> {
        let at = |path: &Path, error: &dyn std::fmt::Display| {
            Failure::new(Exit::Environment, format_args!("{}: {error}", path.display()))
        };
        exits.extend(self.faults().map(|fault| report_error(Failure::new(Exit::Usage, fault))));
        let mut all: Vec<_> = self.accounts.all().cloned().collect();
        for path in Results::files(self.folder).map_err(|error| at(self.folder, &error))? {
            let account = Results::read(&path).map_err(|error| error.to_string()).and_then(|it| {
                self.accounts
                    .named(Layout::of(&it.provider).ok_or("unknown provider")?, &it.account)
            });
            all.extend(account.map_err(|why| exits.push(report_error(at(&path, &why)))).ok());
        }
        all.retain(|account| self.is_chosen(account.scope.layout.kind));
        if all.is_empty() && exits.is_empty() {
            self.check_stored_accounts()?;
            let why =
                "no configured channel has bills: specify --service, --account, --day and --bill";
            // The timer runs in every new cluster, and a missing bill does not fail its unit.
            let exit = if self.args.service.is_some() { Exit::Usage } else { Exit::Environment };
            return Err(Failure::new(exit, why));
        }
        Ok(all)
    }

    /// Prints a report, and returns the exit code that it calls for.
    fn show(
        &self,
        out: &mut impl Write,
        reconciler: &Reconciler,
        mut report: Report,
    ) -> Result<Option<Exit>, Failure> {
        if self.args.dir.is_some() {
            report.totals.remarks.push(ledger::DIRECTORY_REMARK.to_owned());
            report.file.take_if(|_| self.args.keep.is_none() && self.args.bill.is_none());
        }
        match self.args.json {
            true => show::json(out, reconciler.scope(), &report)?,
            false => show::text(out, reconciler.scope(), &report)?,
        }
        let differs = report.comparison.differences() > 0;
        if !differs && !report.is_overdue || report.accepted.is_some() {
            return Ok((!report.is_over).then_some(Exit::Environment));
        }
        let has_alarm = report.is_over && self.args.dir.is_none() && self.args.keep.is_none();
        if has_alarm && !self.args.json {
            show::hint(out, reconciler.scope(), report.day)?;
        }
        Ok(Some(if differs { Exit::Failed } else { Exit::Environment }))
    }
}

fn show_progress(scope: &Scope, day: Day) -> ProgressLine {
    let line = ProgressLine::show("reading the bill", Unit::Items("rows"));
    line.set_detail(show::title(scope, day));
    line
}

/// An account with its sort key. Service providers go first, because they add days to sellers.
fn queued(account: Account) -> ((bool, &'static str, String), Account) {
    ((!account.is_partner(), account.scope.layout.kind, account.scope.name.clone()), account)
}

fn most_urgent(exits: Vec<Exit>) -> Result<(), Failure> {
    exits.into_iter().min_by_key(|exit| *exit as u8).map_or(Ok(()), |it| Err(Failure::new(it, "")))
}

/// As [`report_error`], for a day. A failure without a message is already in the day's report.
fn report_day_error(scope: &Scope, day: Day, Failure { exit, message }: Failure) -> Exit {
    if !message.is_empty() {
        print_err(format_args!("payswitch: {}: {message}", show::title(scope, day)));
    }
    exit
}

/// Reports a failure at once, and returns its code.
fn report_error(failure: Failure) -> Exit {
    print_err(format_args!("payswitch: {}", failure.message));
    failure.exit
}
