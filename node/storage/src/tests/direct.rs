//! Tests of direct I/O on real files.

use std::fs::{self, File};
use std::thread;

use crate::direct::DirectWriter;
use crate::files::{Files, OpenFor, RealFiles};

fn numbers() -> Vec<u8> {
    (0_u32..).flat_map(u32::to_le_bytes).take(5 << 20).collect()
}

#[test]
fn direct_write_of_any_length_round_trips() {
    let home = tempfile::tempdir().unwrap();
    let direct = DirectWriter::default();
    let numbers = numbers();
    for length in [0, 1, 4095, 4096, 4097, 300_000, 2 << 20, (2 << 20) + 5000, 4 << 20, 8192] {
        let path = home.path().join(length.to_string());
        let data = &numbers[length % 7..][..length];
        let file = RealFiles.open(&path, OpenFor::Create).unwrap();
        file.write_uncached(data, &direct).unwrap();
        file.sync_data().unwrap();
        assert!(file.read_at(0, length + 1).unwrap() == data, "{length} bytes");
    }
}

#[test]
fn more_writers_than_buffers_each_write_their_own_data() {
    let home = tempfile::tempdir().unwrap();
    let direct = DirectWriter::default();
    let numbers = numbers();
    let write = |writer: usize| {
        let path = home.path().join(writer.to_string());
        let data = &numbers[writer..][..1 << 20];
        let file = RealFiles.open(&path, OpenFor::Create).unwrap();
        file.write_uncached(data, &direct).unwrap();
        assert!(fs::read(path).unwrap() == data, "writer {writer}");
    };
    thread::scope(|scope| (0..12).for_each(|writer| _ = scope.spawn(move || write(writer))));
}

#[test]
fn a_file_without_direct_io_is_left_to_the_page_cache() {
    let file = File::options().write(true).open("/dev/null").unwrap();
    assert_eq!(DirectWriter::default().write(&file, &[7; 8192]).unwrap(), 0);
}
