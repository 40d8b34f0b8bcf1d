//! The shop of docs/integrate/tutorial.md. `documents` runs it against the sandbox.

use std::path::Path;
use std::process::Command;

use crate::documents::{blocks, page};
use tests::{done, python};

const SHOP: &str = "examples/shop/shop.py";

#[test]
fn the_tutorial_quotes_the_shop_exactly() {
    let (tutorial, shop) = (page("docs/integrate/tutorial.md"), page(SHOP));
    let mut excerpts = blocks(&tutorial);
    excerpts.retain(|(language, _)| *language == "python");
    assert!(!excerpts.is_empty());
    for (_, excerpt) in excerpts {
        assert!(shop.contains(excerpt), "{SHOP} does not contain:\n{excerpt}");
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_shop_checks_amounts_and_accepts_events_in_any_order() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/test_shop.py");
    done(&Command::new(python()).arg(script).output().unwrap());
}
