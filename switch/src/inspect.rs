//! Serves operators' queries from a site's engines and its log. Nothing here changes either.
//!
//! | file | what |
//! |---|---|
//! | `engines` | read access to the engines |
//! | `find`, `merchants`, `doubt` | payment search; merchant search; payments in doubt |
//! | `story`, `sentences`, `explain` | a payment's summary; its English text; its log records |
//! | `offline`, `log_time` | a stopped site's log; segments by time |
//! | `kek` | the usage of each key-encryption key |
//! | `lost` | imports of providers' transaction lists after a restore |
//! | `sites` | the state of each site |
//! | `bill_files` | reconciliation results, and their acceptance |

pub mod bill_files;
pub mod doubt;
pub mod engines;
pub mod explain;
pub mod find;
pub mod kek;
pub mod links;
pub mod log_time;
pub mod lost;
pub mod merchants;
pub mod offline;
pub mod reach;
mod sentences;
pub mod sites;
mod story;
