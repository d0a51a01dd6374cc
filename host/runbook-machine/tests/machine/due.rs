//! Tests of due notes: they outlive the run, and are removed once the step is done.

use std::path::Path;

use runbook_model::call::{Prior, SshWrite, Target, Undo, WriteOp};
use runbook_traits::backend::{Backend as _, CallContext, ChangeMark, DueNote, FollowUp};

use crate::world::{FLAVOURS, World, argv, mark, node};

fn owed(step: &str, on: &str) -> FollowUp {
    FollowUp { step: step.to_owned(), after: "conf".to_owned(), on: [on.to_owned()].into() }
}

async fn change(world: &World, run: &str, record: u64, due: Vec<FollowUp>) {
    let op = WriteOp::Ssh(SshWrite::Run { pipeline: vec![argv(&["true"])], done_when: None, undo: Undo::Harmless });
    let mark = mark(run, 1, record).map(|mark| ChangeMark { due, ..mark });
    let ctx = CallContext { mark, ..world.ctx.clone() };
    world.backend.write(&node(), &op, &Prior::None, &ctx).await.expect("it is carried out");
}

async fn due(world: &World, step: &str) -> Option<DueNote> {
    world.backend.due(&node(), step, &world.ctx).await.expect("the machine answers")
}

#[tokio::test]
async fn what_is_due_stays_due_until_it_is_done() {
    for flavour in FLAVOURS {
        let Target::Machine(name) = node() else { panic!("a machine") };
        let first = World::new(flavour);
        assert_eq!(due(&first, "home.reload").await, None);
        change(&first, "r1", 3, vec![owed("home.reload", &name), owed("home.other", "elsewhere")]).await;
        // The note names the first change that made the step due.
        change(&first, "r1", 7, vec![owed("home.reload", &name)]).await;
        let noted = DueNote { step: "home.reload".into(), after: "conf".into(), run: "r1".into(), record: 3 };
        assert_eq!(due(&first, "home.reload").await, Some(noted.clone()), "{flavour:?}");
        assert_eq!(due(&first, "home.other").await, None);
        first.backend.close().await;

        let second = first.again();
        assert_eq!(due(&second, "home.reload").await, Some(noted.clone()), "{flavour:?}: it outlives its run");
        // A note that has changed in the meantime stays.
        let older = DueNote { record: 2, ..noted.clone() };
        second.backend.clear_due(&node(), &older, &second.ctx).await.expect("the machine answers");
        let third = second.again();
        assert_eq!(due(&third, "home.reload").await, Some(noted.clone()), "{flavour:?}");
        third.backend.clear_due(&node(), &noted, &third.ctx).await.expect("the machine answers");
        assert_eq!(due(&third, "home.reload").await, None);
        assert!(!Path::new(&first.path("state")).exists(), "{flavour:?}: what was made for the notes was left behind");
        // After that, a change makes the step due again.
        change(&third, "r2", 1, vec![owed("home.reload", &name)]).await;
        assert!(due(&third, "home.reload").await.is_some_and(|due| due.run == "r2"));
        third.backend.close().await;
    }
}
