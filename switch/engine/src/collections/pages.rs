//! A sorted map whose copies share their pages. Changing a copy copies only the pages concerned.

use std::collections::BTreeMap;
use std::sync::Arc;

const PAGE_MAX: usize = 256;

/// The map's pages, in key order. None is empty.
#[derive(Clone, Debug)]
pub(crate) struct Pages<K, V>(Vec<Arc<BTreeMap<K, V>>>);

impl<K, V> Default for Pages<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Ord + Copy, V: Clone> Pages<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|page| page.len()).sum()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the index of the page that holds the key, or into which it would be inserted.
    fn page_of(&self, key: &K) -> usize {
        let is_before = |page: &Arc<BTreeMap<K, V>>| page.keys().next_back() < Some(key);
        self.0.partition_point(is_before).min(self.0.len().saturating_sub(1))
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.0.get(self.page_of(key))?.get(key)
    }

    pub(crate) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().flat_map(|page| page.iter())
    }

    pub(crate) fn iter_from(&self, first: K) -> impl Iterator<Item = (&K, &V)> {
        self.0[self.page_of(&first)..].iter().flat_map(move |page| page.range(first..))
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.0.is_empty() {
            self.0.push(Arc::default());
        }
        let at = self.page_of(&key);
        let page = Arc::make_mut(&mut self.0[at]);
        page.insert(key, value);
        if page.len() > PAGE_MAX
            && let Some(middle) = page.keys().nth(PAGE_MAX / 2).copied()
        {
            let upper = page.split_off(&middle);
            self.0.insert(at + 1, Arc::new(upper));
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.get(key)?;
        let at = self.page_of(key);
        let value = Arc::make_mut(&mut self.0[at]).remove(key);
        if self.0[at].is_empty() {
            self.0.remove(at);
        }
        value
    }

    /// Removes the page with the lowest keys.
    pub(crate) fn pop_page(&mut self) -> Option<Arc<BTreeMap<K, V>>> {
        (!self.0.is_empty()).then(|| self.0.remove(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn pages_behave_like_one_map_and_leave_their_copies_alone(
            keys in prop::collection::vec(0..3_000_u16, 0..3_000),
            removed in 0..3_000_u16,
        ) {
            let (mut pages, mut map) = (Pages::default(), BTreeMap::new());
            for (value, key) in keys.into_iter().enumerate() {
                pages.insert(key, value);
                map.insert(key, value);
            }
            let (copy, before) = (pages.clone(), map.clone());
            for key in removed / 3..removed {
                prop_assert_eq!(pages.remove(&key), map.remove(&key));
            }
            prop_assert!(copy.iter().eq(&before));
            prop_assert_eq!((pages.len(), pages.is_empty()), (map.len(), map.is_empty()));
            for key in (0..3_100).step_by(97) {
                prop_assert_eq!(pages.get(&key), map.get(&key));
                prop_assert!(pages.iter_from(key).eq(map.range(key..)));
            }
        }
    }
}
