//! `shoal events`: lists events, and follows them with `-w`.

use api::v1::EventQuery;
use clap::Args;

use super::listing::events_listing;
use crate::{
    failure::{Exit, Outcome},
    input::target::Target,
    output::{age, format::Format, views::TableShape},
    reconnect::Reconnect,
    session::Session,
};

#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Only events of this app and its parts.
    #[arg(value_name = "app/NAME")]
    app: Option<String>,
    /// Keep watching.
    #[arg(short, long)]
    watch: bool,
    /// wide, json, yaml, name or custom-columns=TITLE:.path,…
    #[arg(short, long, value_name = "FORM")]
    output: Option<Format>,
}

impl EventsArgs {
    pub fn watches(&self) -> bool {
        self.watch
    }
}

pub async fn run(args: EventsArgs, session: &Session) -> Outcome {
    let app = args.app.as_deref().map(|text| Target::app(text.strip_prefix("job/").unwrap_or(text), &session.namespace())).transpose()?;
    let format = args.output.unwrap_or_default();
    let shape = || TableShape { wide: format == Format::Wide, ..TableShape::plain(age::now()) };
    let terminal = &session.terminal;
    let mut query = EventQuery { app: app.map(|app| app.to_string()), ..EventQuery::default() };
    let past = session.client().await?.events(&query).await?.items;
    let seen = events_listing(&past, shape());
    let text = seen.text(&format, terminal.width);
    if !text.is_empty() {
        terminal.print(text);
    }
    if !args.watch {
        return Ok(Exit::Done);
    }
    query.after = past.last().map(|event| event.sequence);
    query.watch = true;
    let mut reconnect = Reconnect::new(session);
    loop {
        let client = session.client().await?;
        let broke = match client.watch_events(&query).await {
            Ok(mut events) => loop {
                match events.next().await {
                    Ok(Some(event)) => {
                        reconnect.reset();
                        query.after = Some(event.sequence);
                        terminal.print(events_listing(&[event], shape()).changes_since(&seen, &format, terminal.width));
                    }
                    Ok(None) => break None,
                    Err(error) => break Some(error),
                }
            },
            Err(error) => Some(error),
        };
        reconnect.backoff(broke).await?;
    }
}
