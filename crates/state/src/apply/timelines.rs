//! Records which server process has written which part of the log, so that a position from a lost history is recognized.

use std::sync::Arc;

use model::{
    history::{LogPosition, TimelineId},
    id::Index,
};

use crate::{
    command::{Command, CommandV1},
    limits::TIMELINES_MAX,
    record::Timeline,
    replay::Rule,
    state::State,
};

impl State {
    /// The position of the last applied command.
    pub fn position(&self) -> LogPosition {
        LogPosition { timeline: self.timelines.last().map(|timeline| timeline.id), index: self.index }
    }

    /// Whether the entry at `position` has been applied to this state.
    pub fn contains(&self, position: LogPosition) -> bool {
        let Some(id) = position.timeline else { return position.index <= self.index };
        let found = self.timelines.iter().rposition(|timeline| timeline.id == id);
        found.is_some_and(|found| position.index <= self.timelines.get(found + 1).map_or(self.index, |next| next.after))
    }

    /// `command` as the leader with `timeline` writes it to the log.
    pub fn on_timeline(&self, timeline: TimelineId, command: Command) -> Command {
        if self.position().timeline == Some(timeline) || !self.follows(Rule::Timelines) {
            return command;
        }
        let Command::V1(command) = command;
        Command::V1(CommandV1::OnTimeline(timeline, Box::new(command)))
    }

    pub(super) fn begin_timeline(&mut self, id: TimelineId, after: Index) {
        // A leader marks all commands that it proposes until the first is applied.
        if self.position().timeline == Some(id) {
            return;
        }
        let timelines = Arc::make_mut(&mut self.timelines);
        if timelines.len() >= TIMELINES_MAX {
            timelines.remove(0);
        }
        timelines.push(Timeline { id, after });
    }
}
