//! Tests of payment links and collection codes under wrong clocks, other settings and low memory. A
//! try is one of their payments, such as "a*1". A marker is the record of a link or of its close.

use super::*;

const FOREVER: Checkout = Checkout { time_ms: Checkout::FOREVER, ..SHOP };

#[test]
fn a_try_for_profit_sharing_is_never_charged_unfrozen() {
    for by in [LINK, CODE] {
        let mut world = shop();
        let flags = PayFlags::of_checkout(Some(by)) | PayFlags::SHARING;
        let mut pay = PayInput { flags, ..world.pay_input("a*1", 100) };
        pay.origin.checkout = Some(by);
        world.feed(Input::Pay(pay));
        world.run_until_idle();
        let reply = world.order_reply(pay.origin.waiter.correlation);
        assert_eq!(reply.map(|it| it.code), Some(Code::NoRoute));
    }
}

/// This is why the HTTP API closes a link before it reports its expiry.
#[test]
fn only_a_closed_link_stays_unpayable_under_a_leader_with_an_earlier_clock() {
    for is_closed in [false, true] {
        let mut world = shop();
        let mut link = PayInput { flags: PayFlags::MARKER, ..world.pay_input("a", 100) };
        (link.origin.waiter.kind, link.origin.checkout) = (kind::LINK, Some(SHOP));
        world.feed(Input::Pay(link));
        world.run_until_idle();
        assert_eq!(world.engine.stats().markers, 1);
        world.now.wall_us += 601 * SECOND;
        if is_closed {
            send_as(&mut world, kind::CLOSE, "a*1", FOREVER);
        }
        world.now.wall_us -= 601 * SECOND;
        world.hand_over(true);
        assert_eq!(show(&mut world, "a*1", 100, LINK).is_err(), is_closed);
    }
}

#[test]
fn the_map_of_markers_counts_as_memory() {
    let mut world = shop();
    for link in 0..10 {
        send_as(&mut world, kind::CLOSE, &format!("{link}*1"), FOREVER);
    }
    assert_eq!(world.engine.state.orders.load(), 12);
    world.evict();
    assert_eq!(world.engine.state.orders.load(), 0);
}
