//! Tests of `trace::files`.

use std::fs::OpenOptions;
use std::path::Path;

use proptest::prelude::{any, prop_assert_eq, proptest};
use trellis_cluster::trace::files::{PartWriter, TraceFiles, TraceSettings, WAITING_MAX_BYTES, name, number};
use trellis_cluster::trace::recorder::Recorder;
use trellis_spec::layout::{LayoutVersion, Partition};
use trellis_spec::quorum::NodeId;
use trellis_spec::trace::Record;

fn settings(directory: &Path, max_bytes: u64) -> TraceSettings {
    TraceSettings { directory: directory.to_owned(), max_bytes, percent: 100 }
}

fn sizes(directory: &Path) -> Vec<(String, u64)> {
    let entries = std::fs::read_dir(directory).unwrap().map(Result::unwrap);
    let size = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().unwrap();
        (name, entry.metadata().unwrap().len())
    };
    let mut sizes: Vec<(String, u64)> = entries.map(size).collect();
    sizes.sort();
    sizes
}

proptest! {
    #[test]
    fn part_number_is_parsed_from_its_file_name((node, other, part) in any::<(u64, u64, u64)>()) {
        let path = Path::new("traces").join(name(NodeId(node), part));
        prop_assert_eq!(number(&path, NodeId(node)), Some(part));
        prop_assert_eq!(number(&path, NodeId(other)), (other == node).then_some(part));
    }
}

#[test]
fn oldest_parts_are_deleted_and_numbering_continues_after_a_restart() {
    let temp_dir = tempfile::tempdir().unwrap();
    let settings = settings(temp_dir.path(), 4096);
    for incarnation in 0..2 {
        let recorder = Recorder::new(NodeId(0xabc), incarnation, WAITING_MAX_BYTES, 100);
        let mut parts = PartWriter::open(recorder.clone(), &settings).unwrap();
        for _ in 0..60 {
            (0..10).for_each(|_| recorder.record(&Record::Lost(300)));
            parts.write(&recorder.take()).unwrap();
        }
        let files = sizes(temp_dir.path());
        assert!(files.iter().map(|(_, length)| length).sum::<u64>() <= 4096, "{files:?}");
        assert!(files.len() > 4 && files[0].0 > name(NodeId(0xabc), 1), "{files:?}");
    }
}

fn framed(record: &Record) -> Vec<u8> {
    let recorder = Recorder::new(NodeId(1), 0, WAITING_MAX_BYTES, 100);
    recorder.record(record);
    recorder.take()
}

/// A record with a key of this length.
fn copied(length: usize) -> Record {
    Record::Copied { partition: Partition(1), entered: LayoutVersion(1), key: vec![0; length] }
}

#[test]
fn failed_write_starts_a_new_part_with_the_preamble() {
    let temp_dir = tempfile::tempdir().unwrap();
    let recorder = Recorder::new(NodeId(1), 9, WAITING_MAX_BYTES, 100);
    recorder.set_preamble(|| Some(copied(9)));
    let mut parts = PartWriter::open(recorder.clone(), &settings(temp_dir.path(), 1 << 20)).unwrap();
    for lost in 1..=2 {
        let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
        parts.open = Some((full, 0));
        recorder.record(&Record::Closed);
        assert!(parts.write_some());
        assert!(parts.open.is_none() && parts.lost == lost);
    }
    recorder.record(&Record::Closed);
    parts.write_some();
    let written = std::fs::read(temp_dir.path().join(name(NodeId(1), 2))).unwrap();
    let frames = [Record::Lost(2), copied(9), Record::Closed].map(|record| framed(&record));
    assert_eq!(written, [recorder.file_header(1), frames.concat()].concat());
    assert_eq!(parts.lost, 0);
}

#[test]
fn buffer_overflow_writes_the_preamble_to_the_same_part() {
    let temp_dir = tempfile::tempdir().unwrap();
    let recorder = Recorder::new(NodeId(1), 9, 0, 100);
    recorder.set_preamble(|| Some(copied(9)));
    let mut parts = PartWriter::open(recorder.clone(), &settings(temp_dir.path(), 1 << 20)).unwrap();
    (0..3).for_each(|_| recorder.record(&Record::Closed));
    parts.write_some();
    let written = std::fs::read(temp_dir.path().join(name(NodeId(1), 1))).unwrap();
    let frames = [Record::Closed, Record::Lost(2), copied(9)].map(|record| framed(&record));
    assert_eq!(written, [recorder.file_header(0), frames.concat()].concat());
}

#[test]
fn long_header_does_not_reduce_the_capacity_of_a_part() {
    let temp_dir = tempfile::tempdir().unwrap();
    let recorder = Recorder::new(NodeId(1), 9, WAITING_MAX_BYTES, 100);
    recorder.set_preamble(|| Some(copied(1024)));
    let mut parts = PartWriter::open(recorder, &settings(temp_dir.path(), 4096)).unwrap();
    parts.start_part().unwrap();
    (0..10).for_each(|_| parts.write(&framed(&copied(9))).unwrap());
    assert_eq!(parts.part, 2, "{:?}", sizes(temp_dir.path()));
}

#[test]
fn close_flushes_all_records() {
    let temp_dir = tempfile::tempdir().unwrap();
    let files = TraceFiles::start(NodeId(1), 9, &settings(temp_dir.path(), 1 << 20)).unwrap();
    let recorder = files.recorder();
    recorder.record(&Record::Lost(3));
    files.close();
    let written = std::fs::read(temp_dir.path().join(name(NodeId(1), 1))).unwrap();
    assert!(written.starts_with(&recorder.file_header(0)));
    assert_eq!(written.len(), recorder.file_header(0).len() + 2 * 4 + 2 + 1);
    // Without a clean shutdown, the closing record is missing.
    drop(TraceFiles::start(NodeId(1), 9, &settings(temp_dir.path(), 1 << 20)).unwrap());
    let written = std::fs::read(temp_dir.path().join(name(NodeId(1), 2))).unwrap();
    assert_eq!(written, recorder.file_header(0));
}
