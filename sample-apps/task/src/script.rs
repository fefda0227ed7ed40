//! The commands of `task` and `task-p3`, which act on their arguments in order.

use std::{
    io::Write as _,
    time::{Duration, Instant},
};

use crate::{exit, print, send, sleep};

/// An error makes `run` fail, which is exit code 1.
pub async fn run(arguments: Vec<String>) -> Result<(), String> {
    let mut words = arguments.iter().map(String::as_str);
    while let Some(command) = words.next() {
        let mut word = || words.next().ok_or_else(|| format!("`{command}` lacks an argument"));
        match command {
            "print" => {
                let [run, index, attempt, at] = ["RUN", "INDEX", "ATTEMPT", "SCHEDULED_AT"].map(variable);
                print(format!("{} run={run} index={index} attempt={attempt} scheduled_at={at}\n", word()?)).await;
            }
            "write" => print(word()?.to_owned()).await,
            "count" => {
                let end: u64 = number(word()?)?;
                for first in (0..end).step_by(1_000) {
                    print((first..end.min(first + 1_000)).map(|line| line.to_string() + "\n").collect()).await;
                }
            }
            "append" => {
                let (path, text) = (word()?, word()?);
                let file = std::fs::OpenOptions::new().create(true).append(true).open(path);
                file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|error| format!("{path}: {error}"))?;
            }
            "exit" => exit(number(word()?)?),
            "fail-until" => {
                if number::<u64>(&variable("ATTEMPT"))? < number(word()?)? {
                    return Err(format!("attempt {} fails", variable("ATTEMPT")));
                }
            }
            "fail-index" => {
                if variable("INDEX") == word()? {
                    return Err(format!("index {} fails", variable("INDEX")));
                }
            }
            "sleep" => sleep(number(word()?)?).await,
            "spin" => spin(Duration::from_millis(number(word()?)?)),
            "allocate" => drop(std::hint::black_box(vec![1_u8; number::<usize>(word()?)? << 20])),
            "panic" => panic!("the task was told to"),
            "record" => {
                let url = format!("http://{}.internal/{}/{}", word()?, variable("RUN"), variable("INDEX"));
                expect_success(&url, send(&url, Some(variable("ATTEMPT"))).await?.0)?;
            }
            "wait-for" => {
                let url = format!("http://{}.internal/{}", word()?, word()?);
                // A Store without a leader answers 503 for a moment.
                while send(&url, None).await?.0 != 200 {
                    sleep(20).await;
                }
            }
            "get" => {
                let url = word()?;
                let (status, body) = send(url, None).await?;
                print(format!("{status} {}\n", body.trim_end())).await;
                expect_success(url, status)?;
            }
            _ => return Err(format!("`{command}` is not a command")),
        }
    }
    Ok(())
}

fn variable(name: &str) -> String {
    std::env::var(format!("SHOAL_JOB_{name}")).unwrap_or_else(|_| "-".to_owned())
}

fn number<T: std::str::FromStr>(word: &str) -> Result<T, String> {
    word.parse().map_err(|_| format!("`{word}` is not a number in range"))
}

fn expect_success(url: &str, status: u16) -> Result<(), String> {
    if (200..300).contains(&status) { Ok(()) } else { Err(format!("{url} answered {status}")) }
}

/// By the wall clock, which is all that a guest has.
fn spin(time: Duration) {
    let begin = Instant::now();
    while begin.elapsed() < time {
        (0..10_000).for_each(|round| _ = std::hint::black_box(round));
    }
}
