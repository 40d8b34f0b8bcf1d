//! Tests that a backup's size depends on the new data, not on the amount of old data. A backup is a
//! *manifest* and the files (*objects*) that it lists. A long list becomes a tree, the *index*.

use std::collections::HashMap;

use books::{BookRecord, FileName, GrowingFile, Part};

use super::super::index;
use super::super::manifest::{BookFile, Object, Sha, Shard};
use super::super::repository::compress;
use super::offsite::{Bucket, put};
use super::*;

/// An in-memory store that counts the bytes of new objects.
#[derive(Default)]
struct MemoryStore(RefCell<HashMap<Object, Vec<u8>>>, Cell<u64>);

impl Store for MemoryStore {
    fn put(&self, content: &[u8]) -> Result<Object, Error> {
        let (object, _) = compress(content).unwrap();
        if self.0.borrow_mut().insert(object, content.into()).is_none() {
            self.1.set(self.1.get() + object.bytes);
        }
        Ok(object)
    }

    fn get(&self, object: &Object) -> Result<Vec<u8>, Error> {
        Ok(self.0.borrow()[object].clone())
    }

    fn object_path(&self, _: &Object) -> PathBuf {
        PathBuf::new()
    }
}

fn noise(seed: usize) -> Sha {
    Sha::of(&seed.to_le_bytes())
}

/// Adds what a checkpoint of each shard adds, and a file of the books.
fn grow(manifest: &mut Manifest) {
    let round = manifest.books.len();
    let object = |n: usize| Object { sha256: noise(round * 100 + n), bytes: 400_000 };
    manifest.shards.iter_mut().enumerate().for_each(|(n, shard)| shard.rows.push(object(n)));
    let file = BookFile { version: (1, 2, 3), parts: vec![object(99)], increments: None };
    manifest.books.insert(format!("lines/{round:09}"), file);
}

#[test]
fn a_manifest_costs_about_the_same_after_a_long_history() {
    let [(young_plain, young), (old_plain, old)] = [200, 6_400].map(|rounds| {
        let mut manifest = Manifest { shards: vec![Shard::default(); 12], ..Manifest::default() };
        (0..rounds).for_each(|_| grow(&mut manifest));
        let store = MemoryStore::default();
        index::pack(&store, &manifest, 128).unwrap();
        store.1.set(0);
        grow(&mut manifest);
        let root = index::pack(&store, &manifest, 128).unwrap();
        let indexed = store.1.get() + root.encode().unwrap().len() as u64;
        let unpacked = Manifest { index: None, ..index::unpack(&store, root).unwrap() };
        let plain = manifest.encode().unwrap();
        assert!(unpacked.encode().unwrap() == plain);
        println!("{} objects: {} bytes, or {indexed} with the index", 13 * rounds, plain.len());
        (plain.len(), indexed)
    });
    assert!(old_plain > 30 * young_plain && old < 3 * young && old < 250_000, "{young} {old}");
}

fn sample_record(fixture: &Fixture) -> BookRecord {
    fixture.scene.borrow_mut().book_all();
    let files = tree(&fixture.books_file("lines"));
    fs::remove_dir_all(fixture.books_file("lines")).unwrap();
    let first_record = |(path, bytes): (PathBuf, Vec<u8>)| {
        let (day, file) = path.to_str()?.strip_prefix("day=")?.split_once('/')?;
        let name = FileName::parse(day.parse().ok()?, file)?;
        GrowingFile::decode(name, bytes.into()).ok()?.records().next()
    };
    files.into_iter().find_map(first_record).unwrap()
}

fn restored_file(fixture: &Fixture, name: &str) -> Vec<u8> {
    let (_dir, config) = fixture.target();
    fixture.restore(None, &config).unwrap();
    fs::read(config.books.unwrap().dir.join(name)).unwrap()
}

#[test]
fn a_growing_file_of_the_books_costs_only_its_new_records() {
    let (fixture, bucket) = (Fixture::new(0), Bucket::new());
    fixture.advance(8);
    let sample = sample_record(&fixture);
    let name = FileName { day: sample.day(), shard: 0, part: Part::Block(1) };
    let (path, mut file) = (format!("lines/{name}"), GrowingFile::new(name));
    let write = |file: &GrowingFile| {
        put(&fixture.books_file(&path), &file.encode());
        fixture.ship(&bucket, "a").unwrap();
        bucket.uploaded()
    };
    let assert_restored = |file: &GrowingFile| {
        let restored = GrowingFile::decode(name, restored_file(&fixture, &path).into()).unwrap();
        let [mut found, mut expected] = [&restored, file].map(|it| Vec::from_iter(it.records()));
        [&mut found, &mut expected].into_iter().for_each(|it| it.sort_by_key(|it| it.block));
        assert!(found == expected, "{} of {} records", found.len(), expected.len());
    };
    let record = |n: usize| {
        let account = Some(noise(n).to_string().into());
        BookRecord { account, block: Some(n as u64), ..sample.clone() }
    };
    let bytes = Vec::from_iter((0..10).map(|round| {
        file.extend(&Vec::from_iter((round * 500..(round + 1) * 500).map(record)));
        write(&file)
    }));
    assert_restored(&file);

    // A repair of the books rewrites the file with other records, and the backup must follow.
    file = GrowingFile::new(name);
    file.extend(&Vec::from_iter((100..5_500).map(record)));
    write(&file);
    assert_restored(&file);
    // The seal (the finished file's signature) appears without a further write. It signs the
    // exact bytes, so the next backup must store the whole file instead of increments.
    let seal = format!("lines/day={}/_{}.jws", name.day, name.file());
    put(&fixture.books_file(&seal), b"seal");
    fixture.back_up().unwrap();
    assert!(fixture.repository().manifest(12).unwrap().books[&path].increments.is_none());
    assert!(restored_file(&fixture, &path) == file.encode());
    assert!(bytes[9] < bytes[1] * 5 / 4, "{bytes:?}");
}

#[test]
fn the_audit_trail_and_the_daily_check_upload_nothing_old() {
    let (mut fixture, mut bucket) = (Fixture::backed_up(), Bucket::new());
    let trail = Vec::from_iter((0..41).flat_map(|n| noise(n).0));
    let objects = |fixture: &Fixture, bucket: &Bucket| {
        fixture.ship(bucket, "a").unwrap();
        let data = fixture
            .repository()
            .manifest(fixture.repository().manifest_numbers().unwrap()[MANIFESTS_KEPT - 1]);
        let data = Manifest { pages: Vec::new(), ..data.unwrap() };
        let log = bucket.log.take();
        let is_uploaded =
            |object: &&Object| log.iter().any(|it| it.1.ends_with(object.sha256.to_string()));
        data.objects().filter(is_uploaded).count()
    };
    fixture.back_up().unwrap();
    put(&fixture.books_file("changes/2026-12.jsonl"), &trail[..40 * 32]);
    let all = objects(&fixture, &bucket);
    put(&fixture.books_file("changes/2026-12.jsonl"), &trail);
    assert_eq!(objects(&fixture, &bucket), 1);
    fixture.start_ms += 24 * 3600 * 1000;
    assert_eq!(objects(&fixture, &bucket), 0);
    fixture.start_ms += 24 * 3600 * 1000;
    bucket.can_list = false;
    assert_eq!(objects(&fixture, &bucket), all + 1, "an older program is offered everything");
}

#[test]
fn a_large_checkpoint_is_not_stored_again_while_the_blocks_are_smaller() {
    let fixture = Fixture::backed_up();
    let repository = fixture.repository();
    let mut manifest = repository.manifest(1).unwrap();
    // The padding simulates many merchants. A restore finds no item in it.
    let padding = Vec::from_iter([0xff; 4].into_iter().chain((0..2_000).flat_map(|n| noise(n).0)));
    manifest.shards[0].checkpoint.push(repository.put(&padding).unwrap());
    repository.commit(&manifest).unwrap();
    let base = |created: CreatedBackup| repository.manifest(created.number).unwrap().shards[0].base;
    fixture.advance(7);
    fixture.checkpoint();
    assert_eq!(base(fixture.back_up().unwrap()), manifest.shards[0].base);
    fixture.assert_restores(None, fixture.applied());

    let rest = &fixture.blocks[fixture.applied()..];
    fixture.scene.borrow_mut().install(rest);
    assert_eq!(base(fixture.back_up().unwrap()).index, fixture.blocks.len() as u64);
    fixture.assert_restores(None, fixture.applied());
}
