//! Starts one server, prints the settings of a sink for it, and stops it when standard input ends.

use rollcall_test_servers::{
    DATABASE, Kafka, KafkaOptions, PASSWORD, Postgres, PostgresOptions, RocketMq, RocketMqOptions, USERNAME,
};
use std::io::{self, Write as _};

const NAME: &str = "readings";
const PARTITIONS: u32 = 4;

fn main() -> io::Result<()> {
    let not_installed = || io::Error::other("the server is not installed");

    match std::env::args().nth(1).as_deref() {
        Some("postgres") => {
            let postgres = Postgres::start(NAME, &PostgresOptions::default()).ok_or_else(not_installed)?;
            postgres.query(&format!("CREATE TABLE {NAME} (clientid text, temp double precision)"));

            let url = format!("postgres://{USERNAME}@{}/{DATABASE}", postgres.address());
            serve(&format!(r#""type": "postgres", "url": "{url}", "password": "{PASSWORD}", "table": "{NAME}""#))
        }
        Some("kafka") => {
            let kafka = Kafka::start(NAME, &KafkaOptions::default()).ok_or_else(not_installed)?;
            kafka.create_topic(NAME, PARTITIONS, &[]);

            serve(&format!(r#""type": "kafka", "bootstrap_servers": ["{}"], "topic": "{NAME}""#, kafka.address()))
        }
        Some("rocketmq") => {
            let rocketmq = RocketMq::start(NAME, &RocketMqOptions::default()).ok_or_else(not_installed)?;
            rocketmq.create_topic(NAME, PARTITIONS, "NORMAL");

            serve(&format!(r#""type": "rocketmq", "endpoint": "{}", "topic": "{NAME}""#, rocketmq.endpoint()))
        }
        _ => Err(io::Error::other("usage: serve postgres | kafka | rocketmq")),
    }
}

fn serve(fields: &str) -> io::Result<()> {
    writeln!(io::stdout(), "{{{fields}}}")?;
    io::copy(&mut io::stdin(), &mut io::sink()).map(drop)
}
