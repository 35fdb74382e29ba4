//! Extracts the issuer and validity period from a server's certificate, for reports only.
//! Verification is done by rustls and does not use this parser.

use std::{
    io,
    time::{Duration, SystemTime},
};

use rustls::{ClientConnection, StreamOwned};

use crate::types::Encryption;

/// Describes the TLS version and server certificate of a connection whose handshake has finished.
/// Returns `None` if they cannot be determined, for example because the certificate cannot be
/// parsed.
pub(crate) fn encryption<S>(stream: &StreamOwned<ClientConnection, S>) -> Option<Encryption>
where
    S: io::Read + io::Write,
{
    let version = format!("{:?}", stream.conn.protocol_version()?).replace('_', ".");
    let (issuer, from, to) = read(stream.conn.peer_certificates()?.first()?)?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?;
    Some(Encryption {
        version: version.into(),
        issuer: issuer.into(),
        left: to.saturating_sub(now),
        lifetime: to.saturating_sub(from),
    })
}

/// Returns a DER certificate's issuer (its common name, or else its organization) and the start and
/// end of its validity, as times since the Unix epoch (RFC 5280, section 4.1).
fn read(certificate: &[u8]) -> Option<(String, Duration, Duration)> {
    let (_, certificate, _) = value(certificate)?;
    let (_, mut rest, _) = value(certificate)?;
    let mut next = || {
        let (tag, value, tail) = value(rest)?;
        rest = tail;
        Some((tag, value))
    };
    if next()?.0 == VERSION {
        next()?; // the serial number, which comes first if the version is omitted
    }
    next()?; // the signature's algorithm
    let (issuer, validity) = (next()?.1, next()?.1);
    let (_, from, tail) = value(validity)?;
    let (_, to, _) = value(tail)?;
    let issuer = name(issuer, COMMON_NAME).or_else(|| name(issuer, ORGANIZATION));
    Some((issuer.unwrap_or_default(), date(from)?, date(to)?))
}

/// Splits off the first DER value. Returns its tag, its contents and the remaining bytes.
fn value(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&len, rest) = rest.split_first()?;
    let (len, rest) = match len {
        ..=0x7f => (len.into(), rest),
        0x81..=0x83 => {
            let (len, rest) = rest.split_at_checked(usize::from(len - 0x80))?;
            (len.iter().fold(0, |len, byte| len << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    let (inside, tail) = rest.split_at_checked(len)?;
    Some((tag, inside, tail))
}

/// Returns the attribute with the given OID from an X.509 name, with control characters replaced.
fn name(mut parts: &[u8], oid: &[u8]) -> Option<String> {
    while let Some((_, part, tail)) = value(parts) {
        let (_, pair, _) = value(part)?;
        let (_, id, text) = value(pair)?;
        if id == oid {
            let text = String::from_utf8_lossy(value(text)?.1);
            return Some(text.replace(char::is_control, "?"));
        }
        parts = tail;
    }
    None
}

/// Parses `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ` as a time since the Unix epoch.
fn date(text: &[u8]) -> Option<Duration> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (year, rest) = text.split_at_checked(text.len().checked_sub(10)?)?;
    let number = |text: &str| text.parse::<u64>().ok();
    let year = match (year.len(), number(year)?) {
        (2, year @ ..50) => 2000 + year,
        (2, year) => 1900 + year,
        (4, year) => year,
        _ => return None,
    };
    let part = |at| rest.get(at..at + 2).and_then(number);
    let (month, day) = (part(0)?, part(2)?);
    // Count years from March, so that the leap day is the last day of the year.
    let (year, month) =
        if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let secs = (part(4)? * 60 + part(6)?) * 60 + part(8)?;
    Some(Duration::from_secs(days.saturating_sub(DAYS_TO_1970) * 86_400 + secs))
}

const VERSION: u8 = 0xa0;
const COMMON_NAME: &[u8] = &[0x55, 4, 3];
const ORGANIZATION: &[u8] = &[0x55, 4, 10];
/// Days from 1 March of year 0 to the Unix epoch, plus one because days of the month start at 1.
const DAYS_TO_1970: u64 = 719_469;

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use proptest::prelude::*;
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    fn certificate(from: i32, to: i32) -> Vec<u8> {
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::OrganizationName, "Ours");
        params.distinguished_name.push(DnType::CommonName, "It\u{e9}\n");
        (params.not_before, params.not_after) =
            (date_time_ymd(from, 2, 28), date_time_ymd(to, 3, 1));
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn issuer_and_validity_are_read() {
        for (from, to, [from_secs, to_secs]) in
            [(1970, 2000, [5_011_200, 951_868_800]), (2049, 2100, [2_498_083_200, 4_107_542_400])]
        {
            let (issuer, from, to) = read(&certificate(from, to)).unwrap();
            assert_eq!((&*issuer, from.as_secs(), to.as_secs()), ("It\u{e9}?", from_secs, to_secs));
        }
        assert_eq!(date(b"19700101000001Z"), Some(Duration::from_secs(1)));
        assert_eq!(date(b"991231235959Z"), Some(Duration::from_secs(946_684_799)));
    }

    static SAMPLE: LazyLock<Vec<u8>> = LazyLock::new(|| certificate(2000, 2100));

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(
            at in 0_usize..500,
            bytes: Vec<u8>,
            text in "[0-9Z]{0,20}",
        ) {
            let mut certificate = SAMPLE.clone();
            let end = certificate.len().min(at + bytes.len());
            certificate.splice(at.min(end)..end, bytes);
            let _ = (read(&certificate), date(text.as_bytes()));
        }
    }
}
