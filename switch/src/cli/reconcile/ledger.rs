//! Where a comparison gets the books' records: from a site, or from a copy of its directory.

use crate::admin::api::{AcceptedDay, BooksStart, Explain, Status, percent_encode};
use crate::admin::client::{Client, ClientError};
use crate::bills::compare::{Ledger, namespace_of};
use crate::bookkeeper::changes;
use crate::cli::{Exit, Failure};
use crate::config::Config;
use crate::engine::Namespace;
use books::{BookRecord, Books, Day, Filter, LiveState, Page, View};
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(super) const DIRECTORY_REMARK: &str = "A copy of the books lacks open and recent records. \
    They appear as only_there (only in the bill).";

pub(super) struct Directory {
    dir: PathBuf,
    view: View,
    now_ms: u64,
}

impl Directory {
    pub(super) fn open(dir: &Path, now_ms: u64) -> Result<Self, Failure> {
        let books = Books::open(dir).map_err(|error| Failure::new(Exit::Usage, error))?;
        Ok(Self { dir: dir.to_owned(), view: books.view(LiveState::default()), now_ms })
    }
}

impl Ledger for Directory {
    /// A copy may lack the audit trail.
    fn accounts(&mut self) -> Result<Option<BTreeSet<String>>, String> {
        let accounts = changes::accounts(&self.dir).map_err(|it| format!("audit trail: {it}"))?;
        Ok(Some(accounts).filter(|it| !it.is_empty()))
    }

    /// Returns the current time, because the files do not say up to when they are complete.
    fn as_of(&mut self) -> Result<u64, String> {
        Ok(self.now_ms)
    }

    fn namespace(&mut self) -> Result<Namespace, String> {
        for records in self.view.scan(&Filter::default()) {
            if let Some(found) = records.map_err(|it| it.to_string())?.iter().find_map(namespace_of)
            {
                return Ok(found);
            }
        }
        Ok(Namespace::NONE)
    }

    fn records(
        &mut self,
        filter: &Filter,
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), String> {
        if filter.wants_open() {
            return Ok(());
        }
        self.view.each_without_tags(filter, each).map_err(|error| error.to_string())
    }
}

pub(super) struct Site {
    client: Client,
    /// The folder of the bills. Exports go there too, because `/tmp` may be in memory.
    folder: PathBuf,
    /// The log's namespace, once the site has reported one. It never changes.
    namespace: Option<Namespace>,
}

impl Site {
    pub(super) fn new(config: &Config, folder: &Path) -> Result<Self, Failure> {
        let client = Client::new(config).map_err(|error| Failure::new(Exit::Usage, error))?;
        Ok(Self { client, folder: folder.to_owned(), namespace: None })
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        self.client.get(path).map_err(|error| error.to_string())
    }

    /// Downloads a page, because that reuses the connection. Each account needs several.
    fn page(&self, query: &str) -> Result<Page, String> {
        let (path, mut json) = (format!("/v1/books/lines?{query}"), Vec::new());
        self.client.download(&path, &mut json).map_err(|error| error.to_string())?;
        serde_json::from_slice(&json).map_err(|error| ClientError::BadResponse(error).to_string())
    }

    /// Downloads an export before reading it, because a Parquet file's index is at its end.
    fn export(&self, query: &str, each: &mut dyn FnMut(&BookRecord)) -> Result<(), String> {
        let mut file = tempfile::tempfile_in(&self.folder)
            .map_err(|error| format!("{}: {error}", self.folder.display()))?;
        let path = format!("/v1/books/export?format=parquet{query}");
        self.client.download(&path, &mut file).map_err(|error| error.to_string())?;
        books::read_export(&file, each)
            .map_err(|error| format!("cannot read the site's export of the books: {error}"))
    }
}

impl Ledger for Site {
    fn acceptances(&mut self, day: Day) -> Result<Vec<AcceptedDay>, String> {
        self.get(&format!("/v1/bills/acceptances?day={day}"))
    }

    fn accounts(&mut self) -> Result<Option<BTreeSet<String>>, String> {
        self.get("/v1/account/known").map(Some)
    }

    fn sent_rrn(&mut self, record: &BookRecord) -> Result<Option<String>, String> {
        let (mch, order) = (record.mch_id, percent_encode(record.out_trade_no.as_str()));
        let path = format!("/v1/story?mch={mch}&out_trade_no={order}");
        let story = match self.client.get::<Explain>(&path) {
            Err(ClientError::Rejected { code, .. }) if code == "not_found" => return Ok(None),
            response => response.map_err(|error| error.to_string())?.story,
        };
        let charges = story.attempts.into_iter().map(|it| (it.charge_no, it.card));
        let mut all = charges.chain(story.refunds.into_iter().map(|it| (it.refund_no, it.card)));
        let own = record.refund_no.or(record.charge_no);
        let found = all.find(|(id, _)| own.is_some_and(|own| own.as_str() == id));
        Ok(found.and_then(|(_, card)| Some(card?.rrn)))
    }

    fn start_ms(&mut self) -> Option<u64> {
        self.client.get::<BooksStart>("/v1/books/start").ok()?.start_ms
    }

    fn as_of(&mut self) -> Result<u64, String> {
        let behind = "the site's books have not caught up: see `payswitch admin status`";
        // Every page has this time, and one of a day without books reads no record.
        self.page("day=2000-01-01")?.as_of.ok_or_else(|| behind.to_owned())
    }

    fn namespace(&mut self) -> Result<Namespace, String> {
        if self.namespace.is_none() {
            let status: Status = self.get("/status")?;
            let parsed = status.namespace.map(|hex| hex.parse::<Namespace>()).transpose();
            self.namespace = parsed
                .map_err(|error| format!("the site reported an invalid namespace: {error}"))?;
        }
        Ok(self.namespace.unwrap_or(Namespace::NONE))
    }

    fn records(
        &mut self,
        filter: &Filter,
        each: &mut dyn FnMut(&BookRecord),
    ) -> Result<(), String> {
        let query = query(filter);
        if !filter.wants_open() && !filter.has_id() {
            return self.export(&query, each);
        }
        let mut after = String::new();
        loop {
            let page = self.page(&format!("limit=1000{query}{after}"))?;
            page.records.iter().for_each(&mut *each);
            let Some(next) = page.next else { return Ok(()) };
            after = format!("&after={next}");
        }
    }
}

/// The parameters that a comparison uses, each preceded by `&`.
fn query(filter: &Filter) -> String {
    let parameters = [
        ("state", filter.wants_open().then(|| "open".to_owned())),
        ("kind", filter.kind.map(|it| it.name().to_owned())),
        ("method", filter.method.map(|it| it.name().to_owned())),
        ("account", filter.account.clone()),
        ("channel", filter.channel.map(|it| it.to_string())),
        ("ref", filter.reference.map(|it| it.to_string())),
        ("card_ref", filter.card_ref.map(|it| it.to_string())),
        ("from", filter.from.map(|it| it.to_string())),
        ("to", filter.to.map(|it| it.to_string())),
    ];
    let given = parameters
        .into_iter()
        .filter_map(|(name, value)| Some(format!("&{name}={}", percent_encode(&value?))));
    given.collect()
}
