//! Merchants' accounts at providers, and the interned names that attempts refer to. Each channel
//! uses one named *set* of accounts, and a merchant has at most one account in each set.

pub use switch_contract::ACCOUNT_MAX;

use protocol::id::ShortText;
use std::collections::HashMap;
use std::sync::Arc;

/// Whether a text is a valid account name: printable, and needing no escapes in JSON.
pub fn is_account(text: &[u8]) -> bool {
    let plain = |byte: &u8| (0x21..0x7f).contains(byte) && !b"\"\\".contains(byte);
    text.len() <= ACCOUNT_MAX && text.iter().all(plain)
}

/// The provider's kind in the name of a set of accounts, which is `KIND` or `KIND:SET`.
pub fn kind_of_set(set: &str) -> &str {
    set.split_once(':').map_or(set, |(kind, _)| kind)
}

/// Whether a set's accounts are at a wallet. The other kinds are protocols, which many providers
/// share.
pub(crate) fn is_wallet(set: &ShortText) -> bool {
    !matches!(kind_of_set(set.as_str()), "http" | "iso8583")
}

/// A provider's kind, and its ID of the terminal or seller that receives an account's money.
pub(crate) type Payee<'a> = (&'a str, &'a str);

/// Reduces an account to its terminal or seller, without the category code, partner or app.
pub(crate) fn payee<'a>(set: &'a ShortText, account: &'a str) -> Payee<'a> {
    let kind = kind_of_set(set.as_str());
    let id = match kind {
        "iso8583" => account.rsplit_once('/').map(|(terminal, _)| terminal),
        _ => account.split('/').nth(1),
    };
    (kind, id.unwrap_or(account))
}

/// Accounts, sorted by their set.
#[derive(Clone, Default)]
pub(crate) struct Accounts(Vec<(ShortText, Arc<str>)>);

impl Accounts {
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &(ShortText, Arc<str>)> {
        self.0.iter()
    }

    pub(crate) fn of(&self, set: &ShortText) -> Option<&Arc<str>> {
        self.0.iter().find(|(known, _)| known == set).map(|(_, account)| account)
    }

    /// Whether there is an account in any set of this set's kind.
    pub(crate) fn has_kind_of(&self, set: &ShortText) -> bool {
        self.0.iter().any(|(own, _)| kind_of_set(own.as_str()) == kind_of_set(set.as_str()))
    }

    /// Whether their owner may use a set's default account. A merchant that collects its own money
    /// at one wallet does not expect somebody else to collect it at another.
    #[inline]
    pub(crate) fn allows_default(&self, set: &ShortText) -> bool {
        !self.has_kind_of(set) && !self.loses_wallet(set)
    }

    /// Whether the set is at a wallet, and these accounts include only other wallets.
    #[inline]
    pub(crate) fn loses_wallet(&self, set: &ShortText) -> bool {
        self.0.iter().any(|(own, _)| is_wallet(own)) && is_wallet(set) && !self.has_kind_of(set)
    }

    pub(crate) fn has_payee(&self, wanted: Payee<'_>) -> bool {
        self.0.iter().any(|(set, account)| payee(set, account) == wanted)
    }

    /// Appends an account; `false` if it is empty or its set is out of order.
    pub(crate) fn push(&mut self, set: ShortText, account: &str) -> bool {
        let is_in_order = self.0.last().is_none_or(|(last, _)| *last < set) && !account.is_empty();
        if is_in_order {
            self.0.push((set, account.into()));
        }
        is_in_order
    }

    /// Sets an account; an empty text removes it.
    pub(crate) fn put(&mut self, set: ShortText, account: &str) {
        let known = self.0.binary_search_by_key(&set, |(known, _)| *known);
        match (known, account.is_empty()) {
            (Ok(at), true) => drop(self.0.remove(at)),
            (Ok(at), false) => self.0[at].1 = account.into(),
            (Err(_), true) => {}
            (Err(at), false) => self.0.insert(at, (set, account.into())),
        }
    }
}

/// The interned account names that attempts refer to. An index is valid only in this replica's
/// memory.
pub(crate) struct AccountNames {
    texts: Vec<Arc<str>>,
    indexes: HashMap<Arc<str>, u32>,
}

impl AccountNames {
    pub(crate) fn new() -> Self {
        // Index 0 means no account.
        Self { texts: vec!["".into()], indexes: HashMap::new() }
    }

    pub(crate) fn text(&self, index: u32) -> &Arc<str> {
        &self.texts[index as usize]
    }

    pub(crate) fn intern(&mut self, text: &str) -> u32 {
        if text.is_empty() {
            return 0;
        }
        if let Some(index) = self.indexes.get(text) {
            return *index;
        }
        let (index, text) = (self.texts.len() as u32, Arc::<str>::from(text));
        self.texts.push(Arc::clone(&text));
        self.indexes.insert(text, index);
        index
    }
}
