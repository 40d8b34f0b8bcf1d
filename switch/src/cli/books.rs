//! `payswitch books`: lists, totals and exports, from a site or from a copy of its books.

mod export;
mod filter;
pub(super) mod source;
mod tables;
#[cfg(test)]
mod tests;

pub(super) use export::to_file;

use super::admin::show::Screen;
use super::{Exit, Failure, print_err};
use crate::bookkeeper::may_be_incomplete;
use books::{Books, Days, LIMIT_MAX, Page};
use clap::{Args, Subcommand};
use filter::{FilterArgs, Pairs};
use serde::Serialize;
use source::{Source, SourceArgs};
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct BooksArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// JSON instead of tables.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: BooksCommand,
}

#[derive(Subcommand, Debug)]
enum BooksCommand {
    /// Payments and refunds, newest first.
    List {
        /// Maximum records.
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        limit: u32,
        /// Continue an earlier list from this cursor.
        #[arg(long, value_name = "NEXT")]
        after: Option<String>,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Sums by day and currency.
    Totals {
        /// Also group by mch, channel, provider, account, method, scene, reason, hour, receiver or
        /// tag.NAME.
        #[arg(long, value_name = "WHAT")]
        by: Option<String>,
        #[command(flatten)]
        filter: FilterArgs,
    },
    /// Payments and refunds as a file.
    Export(export::ExportArgs),
    /// Verify every file against its seal.
    Verify {
        /// The books' directory; default: books.dir.
        #[arg(value_name = "DIR")]
        copy: Option<PathBuf>,
        /// The public keys to trust, a JWK set; default: those in the directory.
        #[arg(long, value_name = "FILE")]
        keys: Option<PathBuf>,
    },
}

/// `config` is needed only to find a site.
pub(super) fn run(
    out: &mut impl Write,
    config: Result<PathBuf, Failure>,
    args: BooksArgs,
) -> Result<(), Failure> {
    let mut screen = Screen { out, json: args.json };
    match args.command {
        BooksCommand::List { limit, after, filter } => {
            let page = list(&open(args.source, config)?, &filter.pairs(), after, limit as usize)?;
            screen.show(&page, tables::page)
        }
        BooksCommand::Totals { by, filter } => {
            let mut pairs = filter.pairs();
            pairs.extend(by.map(|by| ("by".into(), by)));
            screen.show(&open(args.source, config)?.totals(&pairs)?, tables::totals)
        }
        BooksCommand::Export(export) => {
            export::run(screen.out, &open(args.source, config)?, export, args.json)
        }
        BooksCommand::Verify { copy, keys } => {
            let dir = match copy.or(args.source.dir) {
                Some(dir) => dir,
                None => source::own_books(&config?)?.0.dir,
            };
            let books = source::open_dir(&dir)?;
            warn_if_incomplete(&books);
            verify(&mut screen, &books, keys.as_deref())
        }
    }
}

fn open(args: SourceArgs, config: Result<PathBuf, Failure>) -> Result<Source, Failure> {
    let source = args.open(config)?;
    if let Source::Dir(books, _) = &source {
        warn_if_incomplete(books);
    }
    Ok(source)
}

fn warn_if_incomplete(books: &Books) {
    if may_be_incomplete(books) {
        print_err(format_args!(
            "payswitch: warning: {} may be incomplete: its site was running, or stopped before it \
             had written all records. Query a running site for the rest",
            books.dir().display()
        ));
    }
}

/// Follows the pages until it has `limit` records or there are no more.
fn list(
    source: &Source,
    filter: &Pairs,
    mut after: Option<String>,
    limit: usize,
) -> Result<Page, Failure> {
    let mut all: Option<Page> = None;
    loop {
        let wanted = limit - all.as_ref().map_or(0, |all| all.records.len());
        let mut pairs = filter.clone();
        pairs.push(("limit".into(), wanted.min(LIMIT_MAX).to_string()));
        pairs.extend(after.map(|after| ("after".into(), after)));
        let page = source.page(&pairs)?;
        let joined = match all {
            None => page,
            Some(all) => join(all, page),
        };
        match joined.next {
            Some(next) if joined.records.len() < limit => after = Some(next.to_string()),
            _ => return Ok(joined),
        }
        all = Some(joined);
    }
}

/// Joins two pages. The first page's `as_of` holds for both.
fn join(mut first: Page, second: Page) -> Page {
    first.records.extend(second.records);
    let days = match (first.days, second.days) {
        (Some(newer), Some(older)) => Some(Days { first: older.first, last: newer.last }),
        (newer, older) => newer.or(older),
    };
    Page {
        next: second.next,
        searched_back_to: second.searched_back_to,
        tags_missing: first.tags_missing || second.tags_missing,
        deleted_before: first.deleted_before.max(second.deleted_before),
        days,
        ..first
    }
}

/// What `verify` found.
#[derive(Serialize)]
struct Report {
    sealed: u64,
    lines: u64,
    growing: Vec<String>,
    problems: Vec<String>,
}

fn verify(
    screen: &mut Screen<'_, impl Write>,
    books: &Books,
    keys: Option<&Path>,
) -> Result<(), Failure> {
    let keys = match keys {
        Some(path) => source::read_keys(path)?,
        None => books.keys()?,
    };
    let verified = books.verify(&keys)?;
    let report = Report {
        sealed: verified.sealed,
        lines: verified.records,
        growing: verified.growing.iter().map(ToString::to_string).collect(),
        problems: verified.problems.iter().map(ToString::to_string).collect(),
    };
    screen.show(&report, tables::report)?;
    match report.problems.is_empty() {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Failed,
            "the books are corrupt: replace each affected day's directory with another site's",
        )),
    }
}
