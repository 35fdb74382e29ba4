//! Whatever a sentinel sends: no panic, the same words whole and in pieces of any length, and each answer to a question that
//! was asked.

use quorlock::internal::{
    Credentials, Secret,
    failover::sentinel::{Sentinel, Word},
    time::Time,
};

use super::bytes::pieces;

pub fn check(data: &[u8]) {
    let Some((&choice, bytes)) = data.split_first() else {
        return;
    };
    let whole = words(choice, [bytes]);
    assert_eq!(words(choice, bytes.chunks(1)), whole, "byte by byte");
    let longest = 2 + usize::from(choice >> 4);
    assert_eq!(words(choice, pieces(bytes, longest, choice.into())), whole, "in pieces");
}

/// What the bytes amount to, and how that ended if it did.
fn words<'a>(
    choice: u8,
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<Word>, Option<String>) {
    let password = (choice & 1 == 1).then(|| Secret::new(b"pw".to_vec()));
    let mut sentinel = Sentinel::new("svc", Credentials { user: None, password });
    sentinel.greet();
    if choice & 8 != 0 {
        sentinel.request_details();
    }
    let questions = u64::from(choice >> 1 & 3);
    (0..questions).for_each(|asked_at| sentinel.ask(Time::from_nanos(asked_at)));
    let mut words = Vec::new();
    for piece in pieces {
        let fed = sentinel.feed(piece);
        loop {
            match fed.clone().and_then(|()| sentinel.hear()) {
                Ok(None) => break,
                Ok(Some(word)) => words.push(word),
                Err(error) => return (checked(words, questions), Some(error.to_string())),
            }
        }
        sentinel.wrote(sentinel.outgoing().len());
    }
    (checked(words, questions), None)
}

/// Answers are in the order of the questions, and no more than those.
fn checked(words: Vec<Word>, questions: u64) -> Vec<Word> {
    let answered = words.iter().filter_map(|word| match word {
        Word::Master { asked_at, .. } => Some(asked_at.as_nanos()),
        Word::Switched => None,
    });
    assert!(
        answered.zip(0..questions + 1).all(|(asked, place)| asked == place && place < questions)
    );
    words
}
