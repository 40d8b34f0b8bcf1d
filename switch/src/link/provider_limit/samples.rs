//! Counts recent requests in buckets, so that a sample costs the same at any rate.

use std::collections::VecDeque;

/// The samples span at least this many buckets' time, which is an eighth of the timeout.
const BUCKETS: u64 = 16;
const BUCKETS_PER_TIMEOUT: u64 = 8 * BUCKETS;

/// The last `MIN` samples, or those of [`BUCKETS`] if they are more. Each has `MARKS` properties.
#[derive(Default)]
pub(super) struct Samples<const MIN: u32, const MARKS: usize>(pub(super) VecDeque<Bucket<MARKS>>);

pub(super) struct Bucket<const MARKS: usize> {
    first_us: u64,
    last_us: u64,
    count: u32,
    marked: [u32; MARKS],
}

impl<const MIN: u32, const MARKS: usize> Samples<MIN, MARKS> {
    pub(super) fn add(&mut self, marks: [bool; MARKS], now_us: u64, timeout_us: u64) {
        let (marked, bucket_us) = (marks.map(u32::from), timeout_us / BUCKETS_PER_TIMEOUT);
        if let Some(last) = self.0.back_mut().filter(|it| now_us < it.first_us + bucket_us) {
            (last.last_us, last.count) = (now_us, last.count + 1);
            return last.marked.iter_mut().zip(marked).for_each(|(sum, mark)| *sum += mark);
        }
        self.0.push_back(Bucket { first_us: now_us, last_us: now_us, count: 1, marked });
        while self.count() - self.0[0].count >= MIN
            && now_us >= self.0[1].first_us + BUCKETS * bucket_us
        {
            self.0.pop_front();
        }
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn is_complete(&self) -> bool {
        self.count() >= MIN
    }

    fn count(&self) -> u32 {
        self.0.iter().map(|it| it.count).sum()
    }

    fn marked(&self, mark: usize) -> u32 {
        self.0.iter().map(|it| it.marked[mark]).sum()
    }

    /// Returns for each property whether most samples have it.
    pub(super) fn majorities(&self) -> [bool; MARKS] {
        std::array::from_fn(|mark| 2 * self.marked(mark) > self.count())
    }

    /// As [`Self::per_second`], but over the whole time, so that no batch overstates it.
    pub(super) fn mean_per_second(&self, timeout_us: u64) -> f32 {
        let Some((first, last)) = self.0.front().zip(self.0.back()) else { return 0.0 };
        let span_us =
            (last.last_us - first.first_us).max(BUCKETS * timeout_us / BUCKETS_PER_TIMEOUT);
        self.marked(0) as f32 * 1e6 / span_us as f32
    }

    /// Returns the rate of samples with the first property. The longest gap is left out, because a
    /// step in the response time causes one. Each of the two remaining runs has one sample more
    /// than it has intervals.
    pub(super) fn per_second(&self) -> f32 {
        let Some((first, last)) = self.0.front().zip(self.0.back()) else { return 0.0 };
        let gaps = self.0.iter().zip(self.0.iter().skip(1)).map(|(a, b)| b.first_us - a.last_us);
        let all_us = last.last_us - first.first_us;
        // Samples that arrive in two batches must not suggest an unbounded rate.
        let span_us = (all_us - gaps.max().unwrap_or(0)).max(all_us / BUCKETS).max(1);
        self.marked(0).saturating_sub(2) as f32 * 1e6 / span_us as f32
    }
}
