//! From something that versions share to those versions.

use rpds::{RedBlackTreeMapSync, RedBlackTreeSetSync};

use crate::subject::{Place, Subject};

#[derive(Clone, Debug)]
pub(crate) struct Index<K: Ord>(RedBlackTreeMapSync<K, RedBlackTreeSetSync<Place>>);

impl<K: Ord> Default for Index<K> {
    fn default() -> Self {
        Self(RedBlackTreeMapSync::new_sync())
    }
}

impl<K: Ord + Clone> Index<K> {
    pub(crate) fn insert(&mut self, key: K, place: &Place) {
        match self.0.get_mut(&key) {
            Some(places) => places.insert_mut(place.clone()),
            None => self.0.insert_mut(key, RedBlackTreeSetSync::from_iter([place.clone()])),
        }
    }

    pub(crate) fn remove(&mut self, key: &K, place: &Place) {
        if self.0.get_mut(key).is_some_and(|places| places.remove_mut(place) && places.is_empty()) {
            self.0.remove_mut(key);
        }
    }

    pub(crate) fn contains(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    pub(crate) fn get<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a Place> + use<'a, K> {
        self.0.get(key).into_iter().flatten()
    }

    pub(crate) fn get_in<'a>(
        &'a self,
        key: &K,
        subject: &Subject,
    ) -> impl Iterator<Item = &'a Place> + use<'a, K> {
        let range = Place::new(subject, i32::MIN)..=Place::new(subject, i32::MAX);
        self.0.get(key).map(|places| places.range(range)).into_iter().flatten()
    }
}
