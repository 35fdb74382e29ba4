//! Fuzzes the X.509 reader, which parses a server's certificate before anything has verified it.
//!
//! - A certificate cannot put control characters or unbounded text into a message.
//! - The key is a part of the input, a truncated certificate is rejected, and trailing bytes change
//!   nothing.
//! - A certificate that is encoded from known fields is read as those fields.
//!
//! Each input is used both as a certificate and as the choices from which one is generated.

use std::time::Duration;

use quorlock::internal::{CertificateReading, printable};

use super::bytes::Bytes;

pub fn check(data: &[u8]) {
    check_any(data);
    check_generated(&mut Bytes(data));
}

/// Checks the properties that hold for all bytes.
fn check_any(der: &[u8]) {
    let Some(reading) = CertificateReading::of(der) else {
        return;
    };
    for name in reading.issuer_name.iter().chain(&reading.common_name) {
        assert!(!name.contains(char::is_control), "a control character in {name:?}");
        assert!(name.chars().count() <= NAME_CHARS_MAX + 1, "a long name: {name:?}");
    }
    for message in &reading.messages {
        assert!(!message.contains(char::is_control), "a control character in {message:?}");
        assert!(message.chars().count() <= MESSAGE_CHARS_MAX, "a long message: {message:?}");
    }
    assert!(reading.version > 0);
    assert_eq!(encoded_len(reading.key_info), reading.key_info.len(), "the key is not one value");
    assert!(der.as_ptr_range().contains(&reading.key_info.as_ptr()));
    assert!(reading.rsa_bits.is_none_or(|bits| bits < reading.key_info.len() * 8));

    let exact = &der[..encoded_len(der)];
    assert!(CertificateReading::of(&exact[..exact.len() - 1]).is_none(), "truncated, and accepted");
    let other = if exact == der { [der, b"\x30\0"].concat() } else { exact.to_vec() };
    let other = CertificateReading::of(&other).expect("trailing bytes should not matter");
    assert_eq!(
        (other.key_info, other.validity, other.messages),
        (reading.key_info, reading.validity, reading.messages)
    );
}

/// Encodes a well-formed certificate, and checks that its fields are read back.
fn check_generated(bytes: &mut Bytes<'_>) {
    let version = 1 + bytes.below(3);
    let ((from, from_time), (to, to_time)) = (draw_date(bytes), draw_date(bytes));
    let (key_info, rsa_bits) = draw_key(bytes);
    let issuer = Name::draw(bytes);
    let subject = if bytes.chance() { issuer.clone() } else { Name::draw(bytes) };
    let algorithm = encode(SEQUENCE, &[&encode(OID, &[ED25519])]);
    let version_field = encode(0xa0, &[&encode(INTEGER, &[&[version - 1]])]);
    let fields: [&[u8]; 8] = [
        if version == 1 { &[] } else { &version_field },
        &encode(INTEGER, &[&[1]]),
        &algorithm,
        &issuer.encode(),
        &encode(SEQUENCE, &[&from, &to]),
        &subject.encode(),
        &key_info,
        &if version == 3 { encode(0xa3, &[bytes.0]) } else { Vec::new() },
    ];
    let signature = encode(BIT_STRING, &[&[0; 65]]);
    let der = encode(SEQUENCE, &[&encode(SEQUENCE, &fields), &algorithm, &signature]);

    let reading = CertificateReading::of(&der).expect("a well-formed certificate");
    assert_eq!((reading.version, reading.key_info), (version, &*key_info));
    let validity = to_time.map(|to| (from_time.unwrap_or_default(), to));
    assert_eq!(reading.validity, validity, "{}", fields[4].escape_ascii());
    assert_eq!(reading.rsa_bits, rsa_bits);
    let issuer_name = issuer.shown(COMMON_NAME).or_else(|| issuer.shown(ORGANIZATION));
    assert_eq!(reading.issuer_name, issuer_name);
    assert_eq!(reading.common_name, subject.shown(COMMON_NAME));
    assert_eq!(reading.is_self_issued, issuer == subject);
    check_any(&der);
}

/// The attributes of an X.509 name, each as the last number of its OID and its value.
#[derive(Clone, Eq, PartialEq)]
struct Name(Vec<(u8, Vec<u8>)>);

impl Name {
    fn draw(bytes: &mut Bytes<'_>) -> Self {
        let attribute = |_| {
            let (id, len) = (bytes.pick(&[COMMON_NAME, ORGANIZATION, COUNTRY]), bytes.index(16));
            (id, bytes.take(len).repeat(bytes.pick(&[1, 1, 10, 25])))
        };
        Self((0..3).map(attribute).filter(|(_, text)| !text.is_empty()).collect())
    }

    fn encode(&self) -> Vec<u8> {
        let part = |(id, text): &(u8, Vec<u8>)| {
            let (id, text) = (encode(OID, &[&[0x55, 4, *id]]), encode(UTF8_STRING, &[text]));
            encode(SET, &[&encode(SEQUENCE, &[&id, &text])])
        };
        encode(SEQUENCE, &[&self.0.iter().flat_map(part).collect::<Vec<_>>()])
    }

    /// Returns the first attribute with `id` as a message should show it.
    fn shown(&self, id: u8) -> Option<String> {
        let (_, text) = self.0.iter().find(|(other, _)| *other == id)?;
        let text = printable(text);
        let mut chars = text.chars();
        let shown: String = chars.by_ref().take(NAME_CHARS_MAX).collect();
        Some(if chars.next().is_some() { shown + "…" } else { shown })
    }
}

/// Generates an encoded date and its time since the Unix epoch, which an earlier date lacks.
fn draw_date(bytes: &mut Bytes<'_>) -> (Vec<u8>, Option<Duration>) {
    let year = 1 + u64::from(u16::from_be_bytes([bytes.byte(), bytes.byte()])) % 9999;
    let leap_days_before = |year: u64| (year - 1) / 4 - (year - 1) / 100 + (year - 1) / 400;
    let february = 28 + leap_days_before(year + 1) - leap_days_before(year);
    let months = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let month = bytes.index(12);
    let [day, hour, minute, second] =
        [months[month], 24, 60, 60].map(|end| u64::from(bytes.byte()) % end);
    let rest = format!("{:02}{:02}{hour:02}{minute:02}{second:02}Z", month + 1, day + 1);
    // RFC 5280, section 4.1.2.5.
    let encoded = match year {
        1950..2050 => encode(UTC_TIME, &[format!("{:02}{rest}", year % 100).as_bytes()]),
        _ => encode(GENERALIZED_TIME, &[format!("{year:04}{rest}").as_bytes()]),
    };
    let secs = year.checked_sub(1970).map(|years| {
        let leap_days = leap_days_before(year) - leap_days_before(1970);
        let days = years * 365 + leap_days + months[..month].iter().sum::<u64>() + day;
        days * 86_400 + hour * 3600 + minute * 60 + second
    });
    (encoded, secs.map(Duration::from_secs))
}

/// Generates an encoded `SubjectPublicKeyInfo`, and the size of its key if that is an RSA key.
fn draw_key(bytes: &mut Bytes<'_>) -> (Vec<u8>, Option<usize>) {
    let info = |algorithm: &[&[u8]], key: &[u8]| {
        encode(SEQUENCE, &[&encode(SEQUENCE, algorithm), &encode(BIT_STRING, &[&[0], key])])
    };
    if bytes.chance() {
        return (info(&[&encode(OID, &[ED25519])], &[7; 32]), None);
    }
    let bits = 1 + usize::from(u16::from_be_bytes([bytes.byte(), bytes.byte()])) % 9000;
    // An integer is signed, so a modulus that fills its first byte is preceded by a zero.
    let mut modulus = vec![0xff; bits / 8 + 1];
    modulus[0] = (1 << (bits % 8)) - 1;
    let key = encode(SEQUENCE, &[&encode(INTEGER, &[&modulus]), &encode(INTEGER, &[&[1, 0, 1]])]);
    (info(&[&encode(OID, &[RSA]), &encode(NULL, &[])], &key), Some(bits))
}

/// Encodes a DER value whose contents are the concatenated `parts`.
fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let len = contents.len().to_be_bytes();
    let digits = &len[len.iter().position(|byte| *byte > 0).unwrap_or(len.len() - 1)..];
    let count = [0x80 + u8::try_from(digits.len()).expect("a few bytes")];
    [&[tag][..], if contents.len() < 0x80 { &[] } else { &count }, digits, &contents].concat()
}

/// Returns the length of the DER value at the start of `der`, including its tag and length.
fn encoded_len(der: &[u8]) -> usize {
    let Some(count) = der[1].checked_sub(0x80).map(usize::from) else {
        return 2 + usize::from(der[1]);
    };
    2 + count + der[2..2 + count].iter().fold(0, |len, byte| len * 256 + usize::from(*byte))
}

/// The number of characters of a name that a message shows before an ellipsis.
const NAME_CHARS_MAX: usize = 100;
/// Room for one name and the longest fixed text.
const MESSAGE_CHARS_MAX: usize = 300;

// Tags (ITU-T X.690).
const INTEGER: u8 = 2;
const BIT_STRING: u8 = 3;
const NULL: u8 = 5;
const OID: u8 = 6;
const UTF8_STRING: u8 = 12;
const UTC_TIME: u8 = 23;
const GENERALIZED_TIME: u8 = 24;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;

// Attribute types under the OID 2.5.4.
const COMMON_NAME: u8 = 3;
const COUNTRY: u8 = 6;
const ORGANIZATION: u8 = 10;

/// The OID 1.2.840.113549.1.1.1.
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
/// The OID 1.3.101.112.
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
