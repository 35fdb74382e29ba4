//! Counting of the commands in the byte stream from a Redis client.

/// An incremental parser for RESP arrays of bulk strings.
#[derive(Default)]
pub struct CommandCounter {
    /// The type byte of the header line that is being read.
    header: Option<u8>,
    /// The number in that header line so far.
    number: usize,
    /// The remaining bytes of the current argument, including its line ending.
    skip: usize,
}

impl CommandCounter {
    /// Returns the number of commands that begin in `bytes`.
    pub fn count(&mut self, bytes: &[u8]) -> u64 {
        let mut commands = 0;
        for &byte in bytes {
            match (self.header, byte) {
                _ if self.skip > 0 => self.skip -= 1,
                (None, _) => {
                    commands += u64::from(byte == b'*');
                    (self.header, self.number) = (Some(byte), 0);
                }
                (Some(_), b'0'..=b'9') => self.number = self.number * 10 + usize::from(byte - b'0'),
                (Some(header), b'\n') => {
                    self.skip = if header == b'$' { self.number + 2 } else { 0 };
                    self.header = None;
                }
                (Some(_), _) => {}
            }
        }
        commands
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_ignores_chunk_boundaries_and_argument_contents() {
        let stream =
            b"*2\r\n$4\r\nECHO\r\n$11\r\n*1\r\n$1\r\nx\r\n\r\n*2\r\n$3\r\nGET\r\n$0\r\n\r\n";
        for size in 1..=stream.len() {
            let mut counter = CommandCounter::default();
            assert_eq!(stream.chunks(size).map(|chunk| counter.count(chunk)).sum::<u64>(), 2);
        }
    }
}
