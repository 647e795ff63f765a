use super::*;
use proptest::prelude::*;

#[test]
fn every_record_round_trips() {
    for frame in samples() {
        let (number, record) = open_frame(&Bytes::from(frame.clone())).unwrap();
        assert_eq!(number, 300);
        let mut readers = 0;
        let mut check = |written: Option<Vec<u8>>| {
            readers += usize::from(written.is_some_and(|written| written == record));
        };
        check(PeerRequest::decode(&record).ok().map(|r| r.encode()));
        check(PeerResponse::decode(&record).ok().map(|r| r.encode()));
        check(Hello::decode(&record).ok().map(|r| r.encode()));
        check(Welcome::decode(&record).ok().map(|r| r.encode()));
        assert!(readers > 0, "{record:?}");
        probe(&frame).unwrap();
    }
}

#[test]
fn decoders_never_panic_on_truncated_or_flipped_input() {
    for frame in samples() {
        for at in 0..frame.len() {
            probe(&frame[..at]).unwrap();
            for flip in [1, 2, 4, 0x7f, 0x80, 0xff] {
                let mut damaged = frame.clone();
                damaged[at] ^= flip;
                probe(&damaged).unwrap();
            }
        }
    }
}

proptest! {
    #[test]
    fn decoders_never_panic(input in proptest::collection::vec(any::<u8>(), 0..80)) {
        prop_assert_eq!(probe(&input), Ok(()));
    }
}
