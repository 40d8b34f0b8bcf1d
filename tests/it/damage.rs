//! Damaged and torn logs of a real site.

use std::fs::File;
use std::os::unix::fs::FileExt;

use protocol::code::OrderState;
use tests::gateway::{merchant, pay, signed_pay};
use tests::{Deployment, done};

use crate::send_all;

const BLOCK: u64 = 4096;

/// A stopped site with a few payments; returns the end of its log's data.
fn with_payments(deployment: &Deployment, count: usize) -> u64 {
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(deployment, 0);
    let one = |index| signed_pay(&m, &pay(&m, &format!("d-{index}"), 10), index as u64);
    let replies = send_all(deployment, (0..count).map(one));
    assert!(replies.iter().all(|reply| reply.state == OrderState::Paid));
    switch.kill();
    deployment.without_channel();
    data_end(deployment)
}

fn segment(deployment: &Deployment) -> File {
    let path = deployment.log_dir().join(format!("{:016x}.wal", 1));
    File::options().read(true).write(true).open(path).unwrap()
}

/// The block-aligned offset from which the segment holds only zeros.
fn data_end(deployment: &Deployment) -> u64 {
    let file = segment(deployment);
    let mut block = [0; BLOCK as usize];
    let blocks = file.metadata().unwrap().len() / BLOCK;
    let last = (0..blocks).rev().find(|index| {
        file.read_exact_at(&mut block, index * BLOCK).unwrap();
        block.iter().any(|byte| *byte != 0)
    });
    last.map_or(0, |index| (index + 1) * BLOCK)
}

#[test]
fn a_flipped_bit_in_the_middle_is_rejected_with_its_location() {
    let deployment = Deployment::init(20);
    let end = with_payments(&deployment, 10);
    let file = segment(&deployment);
    let at = end / 2 / BLOCK * BLOCK + 200;
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();

    let printed = deployment.start_switch().exits(2);
    assert!(printed.contains("0000000000000001.wal offset "), "{printed}");

    let verify = deployment.verify_log(1);
    assert_eq!(verify.status.code(), Some(2));
    assert!(tests::text(&verify).contains("offset "), "{}", tests::text(&verify));
}

#[test]
fn a_torn_tail_is_truncated_and_reported() {
    let deployment = Deployment::init(20);
    let end = with_payments(&deployment, 5);
    let file = segment(&deployment);
    // This is the start of a batch whose rest never reached the disk.
    file.write_all_at(b"PSBT half a header", end).unwrap();
    let switch = deployment.serve();
    switch.wait_log("a torn tail of ");
    assert!(switch.stop().success());
    done(&deployment.verify_log(1));
}
