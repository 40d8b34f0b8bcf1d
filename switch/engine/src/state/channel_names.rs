//! The provider that each channel number stands for in the log (docs/internals/state-machine.md,
//! C14).

use protocol::id::ShortText;

/// The name of the service behind a channel number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChannelName {
    /// The channel's number.
    pub channel: u16,
    /// Its name, then `:SET` if it has a named set of accounts, then any [`Self::V2_MARKER`].
    pub name: ShortText,
    /// How often operators have renamed the service.
    pub renames: u32,
}

impl ChannelName {
    /// Ends the logged name of a channel that uses WeChat Pay's API v2. One version may not find the
    /// other's orders, so no configured name contains it, and a rename keeps it.
    pub const V2_MARKER: &str = "/v2";

    /// Splits a logged name into the configured name and its suffixes, which may be empty.
    pub(crate) fn split(name: &str) -> (&str, &str) {
        name.split_at(name.find([':', '/']).unwrap_or(name.len()))
    }
}

/// The channel names in the log, by number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChannelNames(Vec<ChannelName>);

/// A mismatch between a configured channel and the names in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Misfit {
    /// The log gives the channel's number to the service of this name.
    Number(ShortText),
    /// The log has the service under this other number.
    Service(u16),
    /// Only one of them has [`ChannelName::V2_MARKER`].
    Api,
    /// The log has another set of accounts, in this name.
    AccountSet(ShortText),
}

impl FromIterator<(u16, ShortText)> for ChannelNames {
    fn from_iter<I: IntoIterator<Item = (u16, ShortText)>>(names: I) -> Self {
        let mut all = Self::default();
        for (channel, name) in names {
            all.put(ChannelName { channel, name, renames: 0 });
        }
        all
    }
}

impl Misfit {
    /// Describes the mismatch and its remedy for operators. `number` and `name` are those of the
    /// configured channel.
    pub fn describe(&self, number: u16, name: &str) -> String {
        match self {
            Self::Number(known) => format!(
                "channel {number} is {name} in this site's configuration and {known} in the log: \
                 it is disabled here. Restore the previous IDs in [[channels]]; if it is \
                 the same provider under a new name: payswitch admin channel rename {number} {name}"
            ),
            Self::Api => format!(
                "channel {number} ({name}) was changed to or from product code-v2, and might not \
                 find its paid orders: it is disabled here. Restore its previous entry in \
                 [[channels]], and add a new channel for the other product"
            ),
            Self::AccountSet(known) => format!(
                "channel {number} ({name}) has another account_set than in the log, which knows \
                 it as {known}: it is disabled here. Restore its previous entry in [[channels]] \
                 (docs/providers/routing.md#change-a-set)"
            ),
            Self::Service(known) => format!(
                "channel {number} is {name} in this site's configuration, which is channel {known} \
                 in the log: it is disabled here. Restore the previous IDs in [[channels]]"
            ),
        }
    }
}

impl ChannelNames {
    /// All of them, by number.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &ChannelName> {
        self.0.iter()
    }

    pub(crate) fn of(&self, channel: u16) -> Option<&ChannelName> {
        self.0.iter().find(|known| known.channel == channel)
    }

    /// The mismatch, if any, between these names and a configured number and name.
    pub fn misfit(&self, channel: u16, name: &str) -> Option<Misfit> {
        let marker = |name: &str| name.ends_with(ChannelName::V2_MARKER);
        let suffixes = |name| ChannelName::split(name).1;
        match self.of(channel) {
            Some(known) if known.name.as_str() == name => None,
            Some(known) if marker(known.name.as_str()) != marker(name) => Some(Misfit::Api),
            Some(known) if suffixes(known.name.as_str()) != suffixes(name) => {
                Some(Misfit::AccountSet(known.name))
            }
            Some(known) => Some(Misfit::Number(known.name)),
            None => {
                let named = self.0.iter().find(|known| known.name.as_str() == name);
                named.map(|known| Misfit::Service(known.channel))
            }
        }
    }

    /// Stores a name; `false` if the stored one is at least as recent.
    pub(super) fn put(&mut self, name: ChannelName) -> bool {
        match self.0.binary_search_by_key(&name.channel, |known| known.channel) {
            Ok(at) if name.renames > self.0[at].renames => self.0[at] = name,
            Ok(_) => return false,
            Err(at) => self.0.insert(at, name),
        }
        true
    }

    /// Appends a name; `false` if its number is out of order.
    pub(crate) fn push(&mut self, name: ChannelName) -> bool {
        let follows = self.0.last().is_none_or(|last| last.channel < name.channel);
        if follows {
            self.0.push(name);
        }
        follows
    }
}
