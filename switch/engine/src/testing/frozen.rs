//! Logs that the model wrote under the rules of each format level. No leader decides by the older
//! rules any more, so these files can never be made again.
//!
//! A line of `runs.txt` has the fields of one [`Run`], and the number of its blocks. `logs.bin` has
//! all their blocks in order, each after its length as a little-endian u32.

use crate::Level;

pub struct Run {
    pub level: Level,
    /// The products of its two channels, as `KIND/NAME` or `native`.
    pub products: [&'static str; 2],
    /// The name of its [`super::model::Business`].
    pub business: &'static str,
    pub log: Vec<Vec<u8>>,
    /// The hash of the states that the log leads to.
    pub hash: &'static str,
}

pub fn runs() -> impl Iterator<Item = Run> {
    let mut rest = &include_bytes!("frozen/logs.bin")[..];
    let mut take = move |count| rest.split_off(..count).expect("the files match");
    include_str!("frozen/runs.txt").lines().map(move |line| {
        let [level, first, second, business, blocks, hash] = Vec::from_iter(line.split(' '))[..]
        else {
            panic!("{line}")
        };
        let level = level.parse().ok().and_then(Level::known).expect("a level");
        let log = Vec::from_iter((0..blocks.parse::<u32>().expect("a count")).map(|_| {
            let length = u32::from_le_bytes(take(4).try_into().expect("four bytes"));
            take(length as usize).to_vec()
        }));
        Run { level, products: [first, second], business, log, hash }
    })
}
