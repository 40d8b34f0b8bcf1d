mod captures;
mod codec;
mod messages;
mod profiles;

use super::testing::*;
use super::*;
use switch_contract::{CardRefunds, Operation};

const BCD: &str = include_str!("../../../cards/bcd.toml");
const EBCDIC: &str = include_str!("../../../cards/ebcdic.toml");
const BASE24: &str = include_str!("../../../cards/base24.toml");
const ISO1993: &str = include_str!("../../../cards/iso1993.toml");
