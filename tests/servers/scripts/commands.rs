//! Compares the in-memory server with real ones, on the commands that scripts call.

use std::{
    collections::BTreeSet,
    io::{Read, Write},
    net::TcpListener,
    os::unix::net::UnixStream,
};

use quorlock::{
    internal::time::Time,
    testing::{Answer, Server, memory},
};
use test_support::{
    model::{bulk, invalidation},
    programs,
    random::Random,
    secs,
};

/// Runs the command in its arguments, and describes the reply as a script sees it. A TTL is rounded
/// up to hours, and an error is reduced to its kind. After `LATER`, it is not the script's first write.
const DESCRIBE: &str = "
local function describe(reply)
  if type(reply) == 'number' and ARGV[1] == 'PTTL' and reply > 0 then
    return math.ceil(reply / 3600000) .. ' h'
  elseif type(reply) ~= 'table' then
    return type(reply) .. ' ' .. tostring(reply)
  elseif reply.err then
    return reply.err:match('WRONGTYPE') or reply.err:match('OOM') or reply.err:match('READONLY') or 'ERR'
  end
  for i, item in ipairs(reply) do
    reply[i] = describe(item)
  end
  return reply.ok or '[' .. table.concat(reply, ', ') .. ']'
end
if ARGV[1] == 'LATER' then
  redis.pcall('DEL', table.remove(ARGV, 1))
end
return describe(redis.pcall(unpack(ARGV)))";

/// Commands with a random `KEY`, `TEXT` and `TTL`.
const COMMANDS: [&str; 28] = [
    "DEL KEY KEY",
    "EXISTS KEY KEY",
    "GET KEY",
    "GETRANGE KEY 0 1",
    "HGET KEY count",
    "HINCRBY KEY count TEXT",
    "HMGET KEY count run",
    "HSET KEY count TEXT run TEXT",
    "HSET KEY count TEXT run",
    "MGET KEY KEY",
    "PEXPIRE KEY TTL",
    "PEXPIRE KEY 7200000 GT",
    "PTTL KEY",
    "PUBLISH KEY TEXT",
    "SET KEY TEXT",
    "SET KEY TEXT KEEPTTL",
    "SET KEY TEXT NX PX TTL",
    "SET KEY TEXT PX TTL",
    "ZADD KEY 0 TEXT",
    "ZADD KEY 0 TEXT",
    "ZADD KEY x TEXT",
    "ZLEXCOUNT KEY - (TEXT",
    "ZLEXCOUNT KEY [TEXT (TEXT",
    "ZRANGEBYLEX KEY (TEXT +",
    "ZRANGEBYLEX KEY - + LIMIT 1 2",
    "ZREMRANGEBYLEX KEY - [TEXT",
    "ZREMRANGEBYLEX KEY [TEXT (TEXT",
    "ZRANGEBYLEX KEY TEXT +",
];
const KEYS: [&str; 3] = ["a", "b", "c"];

/// A real server and the in-memory one that must match it.
struct Pair {
    real: Server,
    memory: memory::Server,
    /// A connection that is told of every write.
    tracker: UnixStream,
    /// The first word of each reply so far.
    seen: BTreeSet<String>,
}

impl Pair {
    fn new(real: Server) -> Self {
        let tracker = UnixStream::connect(real.socket_path()).unwrap();
        tracker.set_read_timeout(Some(secs(30))).unwrap();
        let mut pair = Self { real, memory: Default::default(), tracker, seen: BTreeSet::new() };
        pair.exchange("HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n");
        pair
    }

    /// Sends inline `commands` on the tracking connection, and returns all that has arrived on it.
    fn exchange(&mut self, commands: &str) -> String {
        let mut received = Vec::new();
        // The invalidations of a loop iteration follow its replies.
        for commands in [commands, ""] {
            self.tracker.write_all(format!("{commands}PING\r\n").as_bytes()).unwrap();
            let (start, mut byte) = (received.len(), [0]);
            while !received[start..].ends_with(b"+PONG\r\n") {
                self.tracker.read_exact(&mut byte).unwrap();
                received.extend(byte);
            }
        }
        String::from_utf8(received).unwrap()
    }

    fn compare(&mut self, command: &str) {
        let words: Vec<_> = ["EVAL", DESCRIBE, "0"].into_iter().chain(command.split(' ')).collect();
        let Answer::Text(real) = self.real.command(&words).unwrap() else { panic!("{command}") };
        let words: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
        let reply = self.memory.execute(Time::from_nanos(1), &words);
        assert_eq!(
            reply.escape_ascii().to_string(),
            bulk(&real).escape_ascii().to_string(),
            "{command}"
        );
        let pushes = self.exchange("");
        for key in KEYS {
            let is_reported = pushes.contains(&format!("\r\n$1\r\n{key}\r\n"));
            assert_eq!(self.memory.written.contains(&key.into()), is_reported, "{command}: {key}");
        }
        if let [key] = &self.memory.written[..] {
            assert!(pushes.contains(str::from_utf8(&invalidation(key)).unwrap()), "{pushes}");
        }
        self.seen.insert(real.split(' ').next().unwrap().into());
    }

    fn compare_random(&mut self, commands: &[&str], count: usize, random: &mut Random) {
        for _ in 0..count {
            let template = random.pick(commands);
            let fill = |word: &str| match word {
                "KEY" => random.pick(&KEYS).to_owned(),
                "TTL" => random.pick(&["3600000", "3600000", "10800000", "0", "x"]).to_owned(),
                _ => word.replace("TEXT", random.pick(&["1", "-7", "abc", "9223372036854775807"])),
            };
            let command = Vec::from_iter(template.split(' ').map(fill)).join(" ");
            self.compare(&command);
            // A second extension to the same TTL depends on whether a millisecond has passed.
            if command.ends_with(" GT") {
                self.compare(&command.replace("PEXPIRE", "PTTL").replace(" 7200000 GT", ""));
                self.compare(&command.replace("7200000 GT", "3600000"));
            }
        }
    }
}

#[test]
fn replies_writes_and_refusals_match_real_servers() {
    let others = programs().into_iter().map(|program| Server::builder().binary(program));
    for builder in [Server::builder()].into_iter().chain(others) {
        let server = builder.start().unwrap();
        if matches!(server.command(&["CLIENT", "GETREDIR"]).unwrap(), Answer::Error(_)) {
            continue;
        }
        let has_gt = server.command(&["PEXPIRE", "a", "1", "GT"]).unwrap() == Answer::Integer(0);
        let commands =
            Vec::from_iter(COMMANDS.into_iter().filter(|it| has_gt || !it.ends_with("GT")));
        let (mut pair, mut random) = (Pair::new(server), Random(1));
        pair.compare_random(&commands, 2000, &mut random);

        // Servers differ in whether they check a command's arguments before their own state.
        let valid = [
            "DEL KEY",
            "GET KEY",
            "HSET KEY a b",
            "PEXPIRE KEY 3600000",
            "SET KEY 1",
            "LATER SET KEY 1",
            "ZADD KEY 0 1",
        ];
        pair.real.command(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
        pair.memory.is_full = true;
        pair.compare_random(&valid, 30, &mut random);
        pair.real.command(&["CONFIG", "SET", "maxmemory", "0"]).unwrap();

        let master = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = master.local_addr().unwrap().port().to_string();
        pair.real.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
        pair.memory.is_read_only = true;
        pair.compare_random(&valid, 30, &mut random);
        for kind in ["ERR", "OK", "OOM", "READONLY", "WRONGTYPE", "boolean", "number", "string"] {
            assert!(pair.seen.contains(kind), "no reply was {kind}");
        }
    }
}
