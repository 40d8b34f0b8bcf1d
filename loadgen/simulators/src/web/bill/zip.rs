//! Writes the zip files that contain bills.

use encoding_rs::GBK;
use flate2::{Compression, Crc, read::DeflateEncoder};
use std::io::Read;

/// Zips texts and their names in GBK, as libraries write only UTF-8 names. `None` if too large.
pub(crate) fn zip(entries: &[(String, String)]) -> Option<Vec<u8>> {
    let (mut file, mut directory) = (Vec::new(), Vec::new());
    let size = |bytes: &[u8]| u32::try_from(bytes.len()).ok().map(u32::to_le_bytes);
    for (name, text) in entries {
        let (name, text) = (GBK.encode(name).0, GBK.encode(text).0);
        let (mut packed, mut crc) = (Vec::new(), Crc::new());
        DeflateEncoder::new(&*text, Compression::fast()).read_to_end(&mut packed).ok()?;
        crc.update(&text);
        // Version 2.0, no flags, deflate, the first of January 1980; at the end no extra field.
        let begin = [20, 0, 0, 0, 8, 0, 0, 0, 0x21, 0];
        let sizes = [crc.sum().to_le_bytes(), size(&packed)?, size(&text)?, size(&name)?].concat();
        // The entry has no comment and no attributes.
        let entry: [&[u8]; 6] =
            [b"PK\x01\x02\x14\0", &begin, &sizes, &[0; 10], &size(&file)?, &name];
        directory.extend(entry.concat());
        let entry: [&[u8]; 5] = [b"PK\x03\x04", &begin, &sizes, &name, &packed];
        file.extend(entry.concat());
    }
    let count = u16::try_from(entries.len()).ok()?.to_le_bytes();
    let end: [&[u8]; 6] =
        [b"PK\x05\x06\0\0\0\0", &count, &count, &size(&directory)?, &size(&file)?, &[0; 2]];
    let end = end.concat();
    Some([file, directory, end].concat())
}
