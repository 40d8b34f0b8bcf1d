//! Reports from the books, reconciliation results and statements.
//!
//! This module reads the books and the providers' bills, and changes no payment. Its only command
//! records that a day's differences are accepted.

pub(crate) mod api;
pub mod bills;
pub(crate) mod books;
#[cfg(test)]
pub(crate) mod openapi;
pub mod statement;

use crate::bookkeeper::View;
use bills::BillStore;
use std::sync::Arc;

/// What reports and reconciliation need from the running node.
pub trait FinanceControl {
    /// The site's books, if it keeps them.
    fn books(&self) -> Option<View> {
        None
    }

    /// The site's reconciliation results.
    fn bill_store(&self) -> Option<Arc<dyn BillStore>> {
        None
    }
}
