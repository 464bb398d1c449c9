//! `resume`, `rollback` and `abort` of many workloads: those that are named, or that the files speak of.

use super::work::{Order, work};
use super::{Deed, One, Turn, Words, agreed, barred, failed, looked};
use crate::commands::flags::{KubeFlags, OutputFlags};
use crate::commands::resume::{Looked, Request, Verb, expect_rights, look};
use crate::commands::screen::Screen;
use crate::commands::session::Session;
use crate::commands::wanted_args::SourceArgs;
use crate::commands::workload_arg::parse_all;
use crate::core::consent::Consent;
use crate::core::exit::Exit;
use crate::core::fleet::{Asks, MaxFailed, Member, Outcome, Parallel};
use crate::core::rollout::event::{Event, Level};
use crate::core::workload::WorkloadRef;
use crate::error::{CommandError, CommandResult};
use crate::render::text::clean;

pub async fn run(request: Request<'_>, kube: &KubeFlags, output: &OutputFlags) -> CommandResult {
    let fleet = &request.on.fleet;
    let (sessions, silent) = fleet.connect(kube, output, request.verb.word()).await?;
    let mut all = Vec::new();
    for session in &sessions {
        let named = named(&request, session).await?;
        session.gather(named.iter());
        all.extend(named.into_iter().map(|workload| (session, workload)));
    }
    let is_spread = sessions.len() > 1;
    let look = |(session, workload)| one(session, request, workload, is_spread);
    let mut all = looked(all, look).await;
    let words = Words { deed: request.verb.deed_of_many(), idle: "With nothing to do" };
    // Nobody waits with the others because one cannot go back.
    let begun = |all: &[One<'_>]| fleet.begun(all, Parallel::Auto, MaxFailed::Percent(100));
    let Some(begun) = agreed(&mut all, &words, begun, request.on.yes)? else { return Ok(Exit::Done) };
    work(all, Order { args: fleet, begun, is_dry: false, silent }).await
}

async fn named(request: &Request<'_>, session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let on = request.on;
    if on.filename.is_empty() {
        return parse_all(&on.workload, &session.connection.namespace);
    }
    let source = SourceArgs {
        workload: on.workload.clone(),
        filename: on.filename.clone(),
        recursive: on.recursive,
        checked: true,
        ..SourceArgs::default()
    };
    let wanted = source.read(&session.here(), None).await?;
    Ok(wanted.into_iter().map(|one| one.recommendation.workload).collect())
}

/// `None`: one list is for several clusters, and not every workload is in each.
async fn one<'a>(
    session: &'a Session,
    request: Request<'a>,
    workload: WorkloadRef,
    is_spread: bool,
) -> Option<One<'a>> {
    let context = session.connection.context.clone();
    let mut member = Member::new(workload, context);
    let found = match expect_rights(session, &member.workload.namespace).await {
        Ok(()) => session.find(&member.workload).await,
        Err(error) => Err(error),
    };
    let over = match found {
        Ok(None) if is_spread => return None,
        Ok(None) => Some(failed(&session.before().absent(&member.workload).await.into())),
        Err(error) => Some(barred(&error)),
        Ok(Some(workload)) => match look(session, request, workload).await {
            Ok(Looked::Found(found)) => {
                (member.pods, member.changes) = request.verb.does(&found.run);
                member.asks = match request.verb {
                    Verb::RollBack => Asks::back(&found.run),
                    Verb::Resume => Asks::resumed(&found.run),
                    Verb::Abort => Asks::default(),
                };
                None
            }
            Ok(Looked::Idle(why)) => Some(idle(&why)),
            Err(error) => Some(barred(&error)),
        },
    };
    Some(One { session, deed: Deed::OnRun(request), member, over })
}

fn idle(why: &CommandError) -> Outcome {
    Outcome::new(Exit::Done, "nothing to do", why.error.to_string())
}

pub(super) async fn turn<'a>(
    session: &Session,
    request: Request<'a>,
    workload: &WorkloadRef,
    screen: &Screen,
) -> CommandResult<Turn<'a>> {
    Ok(match look(session, request, session.workload(workload).await?).await? {
        Looked::Found(found) => {
            for note in &found.notes {
                screen.tell(&Event::Notice { level: Level::Warning, message: clean(note).into_owned() });
            }
            let agreed = Consent { yes: true, supersede: request.on.supersede }.given(true, None);
            Turn::Work(Box::new(found.task(session, request, agreed)))
        }
        Looked::Idle(why) => Turn::Over(idle(&why)),
    })
}
