//! Reads a channel's keys file for its adapter. `payswitch check`, a start and a reload all do it
//! here, so they find the same errors.

use crate::channel::{FileError, Files, KeysFile, Loaded, Product};
use crate::clock;
use crate::config::ChannelSection;
use crate::secret::{Secret, SecretError, read_private};
use crate::text_file;
use std::cell::RefCell;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Reads the keys file of a provider's channel.
///
/// # Errors
/// The keys file itself is unreadable or invalid.
pub fn load(channel: &ChannelSection, product: &'static Product) -> Result<Loaded, FileError> {
    load_from(channel, product, &Disk)
}

/// Lists the files that the channels' adapters read. An error hides those that would follow.
pub fn credential_files(channels: &[ChannelSection]) -> Vec<PathBuf> {
    let recorder = Recorder::default();
    for (channel, product) in channels.iter().filter_map(|it| Some((it, it.product()?))) {
        drop(load_from(channel, product, &recorder));
    }
    recorder.0.into_inner()
}

#[derive(Default)]
struct Recorder(RefCell<Vec<PathBuf>>);

impl Files for Recorder {
    fn read(&self, path: &Path, is_secret: bool) -> Result<Box<dyn AsRef<[u8]>>, FileError> {
        self.0.borrow_mut().push(path.to_owned());
        Disk.read(path, is_secret)
    }
}

pub(super) fn keys_file<'a>(channel: &'a ChannelSection, files: &'a dyn Files) -> KeysFile<'a> {
    KeysFile {
        path: &channel.keys,
        callbacks: &channel.callback_url,
        access: channel.access.first().map_or("", |url| url.trim_end_matches('/')),
        now_s: (clock::now().wall_us / 1_000_000) as i64,
        files,
    }
}

fn load_from(
    channel: &ChannelSection,
    product: &'static Product,
    files: &dyn Files,
) -> Result<Loaded, FileError> {
    let file = keys_file(channel, files);
    let provider =
        product.provider().ok_or_else(|| file.invalid("this product does not use a keys file"))?;
    let mut loaded = (provider.load)(product, &file)?;
    loaded.adapter.set_message_life(channel.max_msg_life_ms);
    // Otherwise payers would get one wallet's QR codes under the name of another.
    if let Some(own) = loaded.adapter.wallet().filter(|it| channel.wallet.as_deref() != Some(*it)) {
        let name = &channel.name;
        return Err(
            file.invalid(format!("the channel {name} needs wallet = {own:?} for this file"))
        );
    }
    Ok(loaded)
}

/// Reads files from the site's disk.
pub(in crate::link) struct Disk;

/// A secret that an adapter may read.
struct ExposedSecret(Secret);

impl AsRef<[u8]> for ExposedSecret {
    fn as_ref(&self) -> &[u8] {
        self.0.expose()
    }
}

impl Files for Disk {
    fn read(&self, path: &Path, is_secret: bool) -> Result<Box<dyn AsRef<[u8]>>, FileError> {
        let unreadable = |source| SecretError::Read { path: path.to_owned(), source };
        let read = match is_secret {
            true => read_private(path),
            false => text_file::read(path).map(Secret::new).map_err(unreadable),
        };
        let secret = read.map_err(|error| {
            let is_denied = matches!(&error, SecretError::Read { source, .. }
                if source.kind() == ErrorKind::PermissionDenied);
            let denied = is_denied.then(|| path.to_owned());
            FileError { message: error.to_string(), denied, code: None }
        })?;
        Ok(Box::new(ExposedSecret(secret)))
    }
}
