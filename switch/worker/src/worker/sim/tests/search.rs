//! The search for new failures, which `tests/search` starts. Each seed also draws its `Shape`, the
//! cluster's parameters. The *canary* is a deliberate bug that the search must find.

use crate::channel::products;
use crate::engine::mutation::Mutation;
use crate::engine::testing::search::Search;
use crate::worker::sim::cluster::Cluster;
use crate::worker::sim::setup::{Flaw, MS, Shape};
use crate::worker::sim::trace::Random;

fn shape(seed: u64) -> (&'static str, Shape) {
    let (random, three) = (&mut Random::new(seed.rotate_left(32)), Shape::of(3));
    let product = Some(random.below(products().count() as u64) as usize);
    let (name, shape) = match random.below(16) {
        0..=3 => ("three sites", three),
        4..=6 => ("one product", Shape { product, ..three }),
        7..=8 => ("a witness", three.with_witness()),
        9 => ("five sites", Shape::of(5)),
        10 => ("far apart", three.apart(60 * MS)),
        11 => ("mixed timeouts", Shape { priorities: &[0, 1, 1], ..three.with_mixed_timeouts() }),
        12 => ("forwarding", Shape { forwards: true, ..three }),
        13 => ("captures", three.authorising()),
        14 => ("shares", three.sharing()),
        _ => ("changing members", three.joined_by_one()),
    };
    (name, shape.varied().for_seed(seed))
}

#[test]
fn search() {
    Search {
        package: env!("CARGO_PKG_NAME"),
        shape: |seed| match shape(seed) {
            (name, Shape { faulty_minority: true, .. }) => {
                format!("{name}, with a faulty minority")
            }
            (name, _) => name.to_owned(),
        },
        run: |seed, trace| Cluster::new(seed, shape(seed).1, trace).run().payments,
        canary: |seed| {
            let flaw = Flaw::Rule(Mutation::TimeoutIsDecline);
            Cluster::new(seed, shape(seed).1.with(flaw), false).run();
        },
        canary_violates: "reported as not paid but charged",
    }
    .start();
}

/// The same clusters, in which every channel delays its charges.
mod delayed {
    use super::*;

    fn shape(seed: u64) -> Shape {
        let (_, shape) = super::shape(seed);
        let product = products().position(|it| it.delays_charges());
        Shape { product, authorises: false, shares: false, ..shape }
    }

    #[test]
    fn search() {
        Search {
            package: env!("CARGO_PKG_NAME"),
            shape: |seed| format!("{:?}", shape(seed)),
            run: |seed, trace| Cluster::new(seed, shape(seed), trace).run().payments,
            canary: |seed| {
                let flaw = Flaw::Rule(Mutation::DelayIsIgnored);
                Cluster::new(seed, shape(seed).with(flaw), false).run();
            },
            canary_violates: "while its payer can still pay",
        }
        .start();
    }
}
