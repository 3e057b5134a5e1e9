//! The connection to a Java process that runs commands with Apache's clients. `java/Tool.java` describes the protocol.

use crate::java::Process;
use std::{
    io::{self, BufReader, BufWriter, Read, Write},
    process::{ChildStdin, ChildStdout},
    sync::{Mutex, PoisonError},
};

pub(crate) type Row = Vec<Option<Vec<u8>>>;

pub(crate) struct Tool {
    pipes: Mutex<(BufWriter<ChildStdin>, BufReader<ChildStdout>)>,
    process: Process,
}

impl Tool {
    pub(crate) fn new(mut process: Process) -> Self {
        let (input, output) = process.take_pipes();
        Tool { pipes: Mutex::new((BufWriter::new(input), BufReader::new(output))), process }
    }

    pub(crate) fn run(&self, command: &[&str]) {
        self.exchange(command, [], drop);
    }

    /// Sends a command with its input rows, and passes each output row to `visit`. The Java side has the timeouts.
    pub(crate) fn exchange(&self, command: &[&str], rows: impl IntoIterator<Item = Row>, mut visit: impl FnMut(Row)) {
        let (input, output) = &mut *self.pipes.lock().unwrap_or_else(PoisonError::into_inner);
        let words = command.iter().map(|word| Some(word.as_bytes().to_vec())).collect();
        let exchange = || {
            for row in [words].into_iter().chain(rows).chain([Row::new()]) {
                write_row(input, &row)?;
            }

            input.flush()?;
            loop {
                match read_row(output)? {
                    row if row.is_empty() => return read_field(output),
                    row => visit(row),
                }
            }
        };

        match exchange() {
            Ok(None) => {}
            Ok(Some(error)) => panic!("{command:?} failed: {}", String::from_utf8_lossy(&error)),
            Err(error) => panic!("{command:?} failed: {error}\n{}", self.process.log()),
        }
    }
}

fn write_row(to: &mut impl Write, row: &Row) -> io::Result<()> {
    to.write_all(&(row.len() as i32).to_be_bytes())?;
    for field in row {
        to.write_all(&field.as_ref().map_or(-1, |bytes| bytes.len() as i32).to_be_bytes())?;
        to.write_all(field.as_deref().unwrap_or_default())?;
    }
    Ok(())
}

fn read_row(from: &mut impl Read) -> io::Result<Row> {
    (0..read_length(from)?).map(|_| read_field(from)).collect()
}

fn read_field(from: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let Ok(length) = usize::try_from(read_length(from)?) else { return Ok(None) };
    let mut bytes = vec![0; length];
    from.read_exact(&mut bytes)?;
    Ok(Some(bytes))
}

fn read_length(from: &mut impl Read) -> io::Result<i32> {
    let mut bytes = [0; 4];
    from.read_exact(&mut bytes)?;
    Ok(i32::from_be_bytes(bytes))
}
