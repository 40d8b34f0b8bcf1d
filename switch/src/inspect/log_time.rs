//! Finds the segments for a time in the log. Only records have timestamps, segments have none.

use std::ops::{ControlFlow, RangeInclusive};

use storage::{FrameKind, VerifyError, WholeLog};

use crate::engine::record::Records;

/// Returns the time of the first record in or after `segment`, in Unix microseconds.
///
/// # Errors
/// [`VerifyError`].
pub fn first_timestamp(log: &mut WholeLog, segment: u64) -> Result<Option<u64>, VerifyError> {
    let mut stamp = None;
    log.read(segment..=u64::MAX, &mut |at| {
        if at.frame.kind == FrameKind::Block {
            let mut records = Records::new(at.frame.payload).into_iter().flatten();
            stamp = records.next().and_then(Result::ok).map(|record| record.at_us);
        }
        if stamp.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(stamp)
}

/// Returns the indices in `segments` of the segments that were written between two times.
pub(super) fn segments_between(
    log: &mut WholeLog,
    segments: &[u64],
    (from_us, to_us): (u64, u64),
) -> Result<RangeInclusive<usize>, VerifyError> {
    let mut index_at = |at_us: u64| -> Result<usize, VerifyError> {
        let (mut low, mut high) = (0, segments.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            match first_timestamp(log, segments[middle])? {
                Some(stamp) if stamp <= at_us => low = middle + 1,
                _ => high = middle,
            }
        }
        Ok(low.saturating_sub(1))
    };
    Ok(index_at(from_us)?..=index_at(to_us)?)
}
