//! The command-line arguments.

use std::time::Duration;

use crate::{
    Result,
    case::Case,
    contender::Contender,
    support::arguments::{list, time},
};

pub struct Options {
    /// The selected cases, with their measured times.
    pub cases: Vec<Case>,
    /// [`Contender::NoLock`], followed by the selected contenders.
    pub contenders: Vec<Contender>,
}

impl Options {
    pub fn parse(arguments: &[String]) -> Result<Self> {
        let (mut cases, mut contenders) = (Case::ALL.to_vec(), Contender::ALL.to_vec());
        let mut seconds = None;
        for argument in arguments {
            match argument.split_once('=') {
                Some(("cases", names)) => cases = list(names, &Case::ALL.map(|it| (it.name, it)))?,
                Some(("contenders", names)) => contenders = list(names, &Contender::by_name())?,
                Some(("seconds", text)) => seconds = Some(time(text)?),
                None if argument == "--test" => seconds = Some(Duration::from_millis(50)),
                _ => {
                    let expected = "cases=, contenders=, seconds= or --test";
                    return Err(format!("unknown argument {argument}; expected {expected}").into());
                }
            }
        }
        for case in &mut cases {
            case.time = seconds.unwrap_or(case.time);
        }
        contenders.retain(|contender| *contender != Contender::NoLock);
        contenders.insert(0, Contender::NoLock);
        Ok(Self { cases, contenders })
    }
}
