//! `shoal why` for a component whose Volume a Job or a transfer has borrowed.

use api::v1::{WhyAnswer, WhyState, WhyStep};
use control::views::why::WhySubject;
use scheduler::pending::{VolumeWait, VolumeWaitCause};
use state::{State, VolumeRecord};

/// An instance reports the same wait, but only after it has compiled its code. An idle component has no such instance.
pub(super) fn add_loans(answer: &mut WhyAnswer, state: &State, subject: &WhySubject) {
    let serving = state.app(&subject.app).and_then(|app| state.revision(&subject.app, app.serving?));
    let Some(serving) = serving.filter(|_| state.job(&subject.app).is_none()) else { return };
    for (component, name) in serving.frozen.volumes() {
        let is_asked = subject.component.as_ref().is_none_or(|asked| asked == component);
        let Some(cause) = state.volume_in(&subject.app.namespace, name).filter(|_| is_asked).and_then(|volume| loan(state, volume)) else {
            continue;
        };
        let wait = VolumeWait { volume: name.clone(), cause }.to_string();
        if answer.steps.iter().any(|step| step.state == WhyState::Blocks && step.text.contains(&wait)) {
            continue;
        }
        let text = format!("{} {wait}", subject.app.component(component.clone()));
        if answer.works {
            (answer.works, answer.verdict) = (false, text.clone());
        }
        answer.steps.push(WhyStep { name: "volume".to_owned(), state: WhyState::Blocks, text, code: None, help: None });
    }
}

fn loan(state: &State, volume: &VolumeRecord) -> Option<VolumeWaitCause> {
    let holder = state.volume_holder(volume).filter(|holder| holder.should_run()).map(|holder| &holder.instance.component.app);
    let run = holder.filter(|app| state.job(app).is_some()).map(|job| VolumeWaitCause::Run(job.name.clone()));
    run.or_else(|| Some(VolumeWaitCause::Transfer(volume.transfer.as_ref()?.by.clone())))
}
