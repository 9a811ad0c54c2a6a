//! Tests of permissions, and of refused changes of users and roles. Other tests compare codes and messages with etcd's.

use tribunal_proto::authpb::permission::Type;
use tribunal_proto::authpb::{Permission, UserAddOptions};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::peer::AuthChange;
use tribunal_proto::peer::auth_change::{Change, Enable};

use super::*;

fn apply(auth: &mut Auth, change: Change) -> Result<bool, AuthError> {
    auth.apply(&AuthChange { change: Some(change) })
}

fn add_user(name: &str) -> Change {
    Change::UserAdd(pb::AuthUserAddRequest {
        name: name.to_owned(),
        options: Some(UserAddOptions { no_password: true }),
        ..pb::AuthUserAddRequest::default()
    })
}

fn add_role(name: &str) -> Change {
    Change::RoleAdd(pb::AuthRoleAddRequest { name: name.to_owned() })
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::UserGrantRole(pb::AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    })
}

fn revoke_role(name: &str, role: &str) -> Change {
    Change::UserRevokeRole(pb::AuthUserRevokeRoleRequest {
        name: name.to_owned(),
        role: role.to_owned(),
    })
}

fn grant(role: &str, kind: Type, key: &'static str, range_end: &'static str) -> Change {
    Change::RoleGrantPermission(pb::AuthRoleGrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(Permission {
            perm_type: kind as i32,
            key: key.into(),
            range_end: range_end.into(),
        }),
    })
}

fn enable() -> Change {
    Change::Enable(Enable { key: "key".into() })
}

/// Authentication is enabled: `root`, and `alice` with these permissions.
fn with_alice(permissions: &[(Type, &'static str, &'static str)]) -> (Auth, Caller) {
    let mut auth = Auth::default();
    let changes = [
        add_user("root"),
        add_role("root"),
        grant_role("root", "root"),
        add_user("alice"),
        add_role("some"),
        grant_role("alice", "some"),
        enable(),
    ];
    let permissions = permissions
        .iter()
        .map(|(kind, key, end)| grant("some", *kind, key, end));
    for change in changes.into_iter().chain(permissions) {
        apply(&mut auth, change).expect("it makes sense");
    }
    let (number, _) = auth.user("alice").expect("she was added");
    (auth, Caller::User(number))
}

#[test]
fn permissions_must_jointly_cover_whole_range() {
    let read = Type::Read;
    let (auth, alice) = with_alice(&[
        (read, "b", "d"),
        (read, "d", "f"),
        (read, "f", ""),
        (read, "m", "\0"),
        (Type::Write, "w", ""),
        (Type::Readwrite, "x", "z"),
    ]);
    for (key, end, expected) in [
        ("b", "", true),
        ("c", "e", true),
        ("b", "f", true),
        ("b", "f\0", true),
        ("b", "g", false),
        ("a", "c", false),
        ("f", "", true),
        ("f", "f\0", true),
        ("f", "f\0\0", false),
        ("n", "\0", true),
        ("b", "\0", false),
        ("c", "b", true),
        ("h", "g", false),
        ("", "", false),
    ] {
        let permitted = auth.check(alice, Access::Read, key.as_bytes(), end.as_bytes());
        assert_eq!(permitted.is_ok(), expected, "read of {key:?} to {end:?}");
    }
    for (key, end, expected) in [("w", "", true), ("x", "y", true), ("b", "", false), ("m", "\0", false)] {
        let permitted = auth.check(alice, Access::Write, key.as_bytes(), end.as_bytes());
        assert_eq!(permitted.is_ok(), expected, "write of {key:?} to {end:?}");
    }
}

#[test]
fn access_requires_known_user_and_root_has_full_access() {
    let (mut auth, alice) = with_alice(&[]);
    let (root, _) = auth.user("root").expect("it was added");
    let check = |auth: &Auth, caller| (auth.check(caller, Access::Read, b"k", b""), auth.check_admin(caller));
    assert_eq!(
        check(&auth, Caller::Nobody),
        (Err(AuthError::Nobody), Err(AuthError::Nobody))
    );
    assert_eq!(check(&auth, alice), (Err(AuthError::Denied), Err(AuthError::Denied)));
    assert_eq!(
        check(&auth, Caller::STRANGER),
        (Err(AuthError::Denied), Err(AuthError::UserNotFound))
    );
    for caller in [Caller::User(root), Caller::Member] {
        assert_eq!(check(&auth, caller), (Ok(()), Ok(())), "{caller:?}");
    }
    let end = Change::Disable(pb::AuthDisableRequest {});
    assert_eq!(apply(&mut auth, end), Ok(true));
    for caller in [Caller::Nobody, alice, Caller::STRANGER] {
        assert_eq!(
            check(&auth, caller),
            (Ok(()), Ok(())),
            "users are not in force: {caller:?}"
        );
    }
}

#[test]
fn recreated_user_has_new_identity() {
    let (mut auth, alice) = with_alice(&[(Type::Read, "k", "")]);
    assert_eq!(auth.check(alice, Access::Read, b"k", b""), Ok(()));
    let delete = Change::UserDelete(pb::AuthUserDeleteRequest {
        name: "alice".to_owned(),
    });
    apply(&mut auth, delete).expect("she was there");
    apply(&mut auth, add_user("alice")).expect("she is not there");
    apply(&mut auth, grant_role("alice", "some")).expect("both are there");
    assert_eq!(auth.check(alice, Access::Read, b"k", b""), Err(AuthError::Denied));
}

#[test]
fn root_cannot_be_locked_out() {
    let mut auth = Auth::default();
    assert_eq!(apply(&mut auth, enable()), Err(AuthError::NoRootUser));
    apply(&mut auth, add_user("root")).expect("it is not there");
    assert_eq!(apply(&mut auth, enable()), Err(AuthError::NoRootRole));
    let (mut auth, _) = with_alice(&[]);
    let before = auth.clone();
    let delete_user = Change::UserDelete(pb::AuthUserDeleteRequest {
        name: "root".to_owned(),
    });
    let delete_role = Change::RoleDelete(pb::AuthRoleDeleteRequest {
        role: "root".to_owned(),
    });
    for change in [delete_user, delete_role, revoke_role("root", "root")] {
        assert_eq!(apply(&mut auth, change), Err(AuthError::Senseless));
    }
    assert_eq!(auth, before);
}

#[test]
fn auth_state_round_trips() {
    let (auth, _) = with_alice(&[(Type::Readwrite, "a", "b")]);
    let stored = auth.to_stored().expect("there are users");
    assert_eq!(Auth::from_stored(&stored), Ok(auth));
    assert_eq!(Auth::default().to_stored(), None);
}
