//! Terms of links and codes under wrong clocks, other configurations and memory pressure.

use super::*;

const FOR_GOOD: Checkout = Checkout { time_ms: Checkout::FOREVER, ..SHOP };

#[test]
fn a_try_for_profit_sharing_is_never_charged_unfrozen() {
    for by in [LINK, CODE] {
        let mut world = shop();
        let flags = PayFlags::of_checkout(Some(by)) | PayFlags::SHARING;
        let mut pay = PayInput { flags, ..world.pay_input("a*1", 100) };
        pay.origin.checkout = Some(by);
        world.give(Input::Pay(pay));
        world.settle();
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
        world.give(Input::Pay(link));
        world.settle();
        assert_eq!(world.engine.stats().markers, 1);
        world.now.wall_us += 601 * SECOND;
        if is_closed {
            ask(&mut world, kind::CLOSE, "a*1", FOR_GOOD);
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
        ask(&mut world, kind::CLOSE, &format!("{link}*1"), FOR_GOOD);
    }
    assert_eq!(world.engine.state.orders.load(), 12);
    world.forget();
    assert_eq!(world.engine.state.orders.load(), 0);
}
