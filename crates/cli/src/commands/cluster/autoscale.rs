//! `shoal node autoscale`: reads the cluster every second, and carries out what [`crate::node_autoscaler`] decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    pin::pin,
    time::Duration,
};

use api::{
    client::{Client, ClientError},
    time::Time,
    v1::{AvailabilityRequest, JoinRole, JoinTokenRequest, NewJoinToken, NodeAvailability},
};
use clap::Args;
use http::StatusCode;
use model::machine_name;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use super::machine_command::{Invitation, MachineCommand};
use crate::{
    failure::{Exit, Failure, Outcome, unless_missing},
    interrupt,
    node_autoscaler::{
        Action, NodeAutoscaler, Settings,
        record::{Change, Purpose, Snapshot},
    },
    output::{
        age::{self, parse_span, span},
        sanitize::{sanitize, sanitize_line},
    },
    session::{Session, error_chain},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// After a step, whose effect is mostly there at once. A random part is added, so that two loops do not keep meeting.
const POLL_INTERVAL_BUSY: Duration = Duration::from_millis(100);

/// The longest life of a token: a loop that was down for less still cleans up.
const RECORD_LIFE: Duration = Duration::from_secs(30 * 24 * 3_600);

/// For each of the last calls after Ctrl-C.
const FAREWELL_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "Example: shoal node autoscale --min 3 --max 20 --add ./create-vm --remove ./delete-vm")]
pub struct AutoscaleArgs {
    /// The minimum number of nodes that run instances, including servers and workers that were started by hand.
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..=5_000))]
    min: u32,
    /// The maximum number of nodes, including machines that were requested and have not joined yet.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5_000))]
    max: u32,
    /// Starts a machine with `shoal worker`. It gets the node's name as its argument, a join token on stdin, and the address
    /// to join in SHOAL_JOIN.
    #[arg(long, value_name = "PROGRAM")]
    add: PathBuf,
    /// The regions in which --add can start a machine. If one of them lacks capacity, --add gets its name in SHOAL_REGION.
    #[arg(long, value_name = "REGION", value_delimiter = ',', value_parser = clap::builder::NonEmptyStringValueParser::new())]
    regions: Vec<String>,
    /// Deletes the machine whose name is its argument. It must also succeed if the machine does not exist.
    #[arg(long, value_name = "PROGRAM")]
    remove: PathBuf,
    /// How long instances must wait for capacity before a machine is added.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_wait)]
    add_after: Duration,
    /// How long a machine must be unneeded before it is removed.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_wait)]
    remove_after: Duration,
    /// The timeout for --add and --remove, for a new machine to join, and for an added machine that stops reporting.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_wait)]
    timeout: Duration,
}

fn parse_wait(text: &str) -> Result<Duration, String> {
    let wait = parse_span(text)?;
    (1..=7 * 24 * 3_600).contains(&wait.as_secs()).then_some(wait).ok_or_else(|| format!("`{text}` is not between 1s and 7d"))
}

pub async fn run(args: AutoscaleArgs, session: &Session) -> Outcome {
    let AutoscaleArgs { min, max, add, regions, remove, add_after, remove_after, timeout: limit } = args;
    if min > max {
        return Err(Failure::usage(format!("--min {min} is more than --max {max}"), "both count all nodes that run instances"));
    }
    let (add, remove) = (MachineCommand::find("--add", &add, limit)?, MachineCommand::find("--remove", &remove, limit)?);
    let client = session.client().await?;
    let last = first_snapshot(client).await?;
    let settings = Settings { min, max, add_after, remove_after, timeout: limit };
    let (autoscaler, started) = (NodeAutoscaler::new(settings).with_regions(regions.into_iter().collect()), Instant::now());
    let (commands, running, stop, notes) = Default::default();
    let mut this = Loop { session, client, settings, add, remove, autoscaler, started, last, commands, running, stop, notes };
    let mut interrupted = pin!(interrupt::requested());
    this.say(&format!("keeping {min} to {max} machines; the cluster has {}", this.last.machines()));
    let ended = loop {
        let mut round = pin!(this.round());
        let pause = tokio::select! {
            pause = &mut round => pause,
            // A step that was begun gets a moment to end.
            () = &mut interrupted => break timeout(FAREWELL_MAX, round).await.map_or(Ok(Exit::Done), |pause| pause.map(|_| Exit::Done)),
        };
        tokio::select! {
            () = sleep(match pause { Ok(pause) => pause, Err(failure) => break Err(failure) }) => {}
            () = &mut interrupted => break Ok(Exit::Done),
        }
    };
    this.finish().await;
    ended
}

async fn snapshot(client: &Client) -> Result<Snapshot, ClientError> {
    let tokens = client.join_tokens().await?.items;
    Ok(Snapshot::new(tokens, client.capacity().await?))
}

/// What cannot work fails at the start.
async fn first_snapshot(client: &Client) -> Result<Snapshot, Failure> {
    match snapshot(client).await {
        Ok(snapshot) if snapshot.capacity.join.is_empty() => Err(Failure::new(
            Exit::Error,
            "this server has no peer port, so no node can join it",
            "use `shoal server` instead of `shoal dev`",
        )),
        other => Ok(other?),
    }
}

/// A command that has ended.
struct Ended {
    machine: String,
    /// For `--add`.
    token_id: Option<String>,
    result: Result<(), String>,
}

struct Loop<'a> {
    session: &'a Session,
    client: &'a Client,
    settings: Settings,
    add: MachineCommand,
    remove: MachineCommand,
    autoscaler: NodeAutoscaler,
    started: Instant,
    last: Snapshot,
    commands: JoinSet<Ended>,
    /// The machines of `commands`.
    running: BTreeSet<String>,
    stop: watch::Sender<bool>,
    /// Those that were printed and still hold.
    notes: BTreeMap<String, String>,
}

impl Loop<'_> {
    /// Returns the pause until the next round. Only a caller without the permission ends the loop.
    async fn round(&mut self) -> Result<Duration, Failure> {
        match self.step().await {
            Ok(true) => Ok(POLL_INTERVAL_BUSY + Duration::from_millis(u64::from(transport::random::<1>()[0]))),
            Ok(false) => Ok(POLL_INTERVAL),
            Err(error @ ClientError::Refused { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. }) => Err(error.into()),
            Err(error) => {
                self.autoscaler.interrupt();
                self.show_notes([(String::new(), format!("no change for now: {}", error_chain(&error)))].into());
                Ok(POLL_INTERVAL)
            }
        }
    }

    /// Returns whether it did something.
    async fn step(&mut self) -> Result<bool, ClientError> {
        while let Some(ended) = self.commands.try_join_next() {
            self.follow_up(ended.expect("a command's task does not panic")).await?;
        }
        self.last = snapshot(self.client).await?;
        let decision = self.autoscaler.decide(&self.last, &self.running, self.started.elapsed());
        self.show_notes(decision.notes);
        let is_busy = !decision.actions.is_empty();
        for action in decision.actions {
            self.carry_out(action).await?;
        }
        Ok(is_busy)
    }

    async fn carry_out(&mut self, action: Action) -> Result<(), ClientError> {
        match action {
            Action::Add { count, region, why } => self.order(count, region, &why).await?,
            Action::Drain { name, why } => {
                if self.record(&[(Purpose::Removing, &name)]).await?.is_some() {
                    self.say(&format!("draining {name}: {why}"));
                    self.client.set_availability(&name, &AvailabilityRequest { availability: NodeAvailability::Drained }).await?;
                }
            }
            Action::Keep { name, why } => {
                self.say(&format!("keeping {name} after all: {why}"));
                self.client.set_availability(&name, &AvailabilityRequest { availability: NodeAvailability::Active }).await?;
                self.revoke(&self.last.token_ids(&name)).await?;
            }
            Action::Remove { name, why } => {
                self.say(&format!("removing the machine {name}: {why}"));
                self.spawn(self.remove.clone(), name, None);
            }
            Action::Close { name, why } => {
                self.revoke(&self.last.token_ids(&name)).await?;
                self.say(&format!("{name} {why}"));
            }
        }
        Ok(())
    }

    async fn order(&mut self, count: u32, region: Option<String>, why: &str) -> Result<(), ClientError> {
        let names: Vec<String> = (0..count).map(|_| machine_name::from_random(u32::from_le_bytes(transport::random()))).collect();
        // The token comes first: a record without one is that of a machine which can no longer join.
        let wanted: Vec<_> = names.iter().flat_map(|name| [(Purpose::Join, name), (Purpose::Adding, name)]).collect();
        let Some(tokens) = self.record(&wanted).await? else { return Ok(()) };
        self.say(&format!("adding {}: {why}", names.join(", ")));
        for (name, token) in names.into_iter().zip(tokens.into_iter().step_by(2)) {
            let invitation = Invitation { token: token.token, join: self.last.capacity.join.clone(), region: region.clone() };
            self.spawn(self.add.clone(), name, Some((token.id, invitation)));
        }
        Ok(())
    }

    /// Creates the tokens of a change. `None`, and no tokens, if the cluster has changed since the decision.
    async fn record(&self, wanted: &[(Purpose, &String)]) -> Result<Option<Vec<NewJoinToken>>, ClientError> {
        let mut tokens: Vec<NewJoinToken> = Vec::new();
        let ids = |tokens: &[NewJoinToken]| tokens.iter().rev().map(|token| token.id.clone()).collect::<Vec<_>>();
        let create = async {
            for (purpose, name) in wanted {
                let ttl = age::millis(if *purpose == Purpose::Join { self.settings.timeout } else { RECORD_LIFE });
                let request = JoinTokenRequest { role: JoinRole::Worker, ttl, uses: Some(1), note: purpose.note(name) };
                tokens.push(self.client.create_join_token(&request).await?);
            }
            snapshot(self.client).await
        };
        match create.await {
            Ok(now) if now.follows_only(&self.last, &ids(&tokens)) => Ok(Some(tokens)),
            other => other.and(self.revoke(&ids(&tokens)).await).map(|()| None),
        }
    }

    fn spawn(&mut self, command: MachineCommand, machine: String, token: Option<(String, Invitation)>) {
        let (token_id, invitation) = token.unzip();
        let stop = self.stop.subscribe();
        self.running.insert(machine.clone());
        self.commands.spawn(async move { Ended { result: command.run(&machine, invitation, stop).await, machine, token_id } });
    }

    /// If a call fails here, the record remains, and later rounds get to the same end.
    async fn follow_up(&mut self, ended: Ended) -> Result<(), ClientError> {
        let Ended { machine, token_id, result } = ended;
        let now = self.started.elapsed();
        self.running.remove(&machine);
        match (token_id, result) {
            (Some(_), Ok(())) => {}
            (Some(token_id), Err(error)) => {
                let pause = self.autoscaler.record_failed_add(now);
                self.complain(&error, &format!("no machine is added for {}", span(pause)));
                // From here on it has either joined, or never will.
                self.revoke(&[token_id]).await?;
            }
            (None, Ok(())) => {
                // Another loop, or an earlier attempt, may have removed the node and its tokens.
                unless_missing(self.client.remove_node(&machine, true).await)?;
                self.revoke(&self.last.token_ids(&machine)).await?;
                self.say(&format!("{machine} is removed"));
            }
            (None, Err(error)) => {
                let pause = self.autoscaler.record_failed_remove(&machine, now);
                self.complain(&error, &format!("{machine} still counts toward --max; retrying in {}", span(pause)));
            }
        }
        Ok(())
    }

    async fn revoke(&self, ids: &[String]) -> Result<(), ClientError> {
        for id in ids {
            unless_missing(self.client.revoke_join_token(id).await)?;
        }
        Ok(())
    }

    /// Stops the commands, and names what is left for the next start.
    async fn finish(mut self) {
        self.stop.send_replace(true);
        let mut is_reachable = true;
        let mut touched = self.running.clone();
        while let Some(ended) = self.commands.join_next().await {
            let patience = if is_reachable { FAREWELL_MAX } else { Duration::ZERO };
            let followed = timeout(patience, self.follow_up(ended.expect("a command's task does not panic"))).await;
            is_reachable &= matches!(followed, Ok(Ok(())));
        }
        if let Ok(Ok(now)) = timeout(FAREWELL_MAX, snapshot(self.client)).await {
            (self.last, touched) = (now, BTreeSet::new());
        }
        for name in touched.iter().chain(self.last.changes.keys()).collect::<BTreeSet<_>>() {
            let state = match (self.last.changes.get(name), self.last.node(name)) {
                (Some(Change::Add(_)), Some(_)) => continue,
                (Some(Change::Remove), Some(_)) => "is drained, and its machine may still exist",
                _ => "is not in the cluster, and its machine may exist",
            };
            self.session.terminal.eprint(format!("warning: {name} {state}; the next `shoal node autoscale` takes care of it"));
        }
        self.say("stopped");
    }

    fn show_notes(&mut self, notes: BTreeMap<String, String>) {
        notes.iter().filter(|(subject, note)| self.notes.get(*subject) != Some(note)).for_each(|(_, note)| self.say(note));
        self.notes = notes;
    }

    /// A closed stdout does not stop the loop in the middle of a change.
    fn say(&self, text: &str) {
        let _ = self.session.terminal.try_print(format!("{} {}", Time(age::now()), sanitize_line(text)));
    }

    fn complain(&self, error: &str, consequence: &str) {
        let consequence = if *self.stop.borrow() { String::new() } else { format!("\n  {consequence}") };
        self.session.terminal.eprint(format!("{} warning: {}{consequence}", Time(age::now()), sanitize(error)));
    }
}
