//! Users and roles in snapshots and in etcd's databases.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribunal_proto::authpb::{Role, User};
use tribunal_proto::checkpoint as pb;

use super::Auth;

impl Auth {
    /// Returns the state for a snapshot, or `None` if there never was a user or a role.
    pub fn to_stored(&self) -> Option<pb::Auth> {
        (*self != Self::default()).then(|| pb::Auth {
            enabled: self.is_enabled,
            revision: self.revision,
            key: self.key.clone(),
            users: self
                .users
                .iter()
                .map(|(number, user)| pb::User {
                    number: *number,
                    user: Some(user.clone()),
                })
                .collect(),
            roles: self.roles.values().cloned().collect(),
        })
    }

    /// Restores the state from a snapshot.
    ///
    /// # Errors
    /// The state is damaged; the error says how.
    pub(crate) fn from_stored(stored: &pb::Auth) -> Result<Self, &'static str> {
        let users = stored.users.iter().map(|pb::User { number, user }| {
            let user = user.as_ref().ok_or("a user is empty")?;
            Ok((*number, deep_copy_user(user)))
        });
        Self::from_parts(
            stored.enabled,
            stored.revision,
            Bytes::copy_from_slice(&stored.key),
            users.collect::<Result<_, &'static str>>()?,
            &stored.roles,
        )
    }

    /// Restores the state from an etcd database, which has neither users' numbers nor the key.
    ///
    /// # Errors
    /// The state is damaged; the error says how.
    pub(crate) fn from_etcd(
        is_enabled: bool,
        revision: u64,
        users: &[User],
        roles: &[Role],
    ) -> Result<Self, &'static str> {
        let numbers = 3..;
        let users: BTreeMap<u64, User> = numbers.zip(users.iter().map(deep_copy_user)).collect();
        let revision = revision.max(1 + users.len() as u64);
        Self::from_parts(is_enabled, revision, Bytes::new(), users, roles)
    }

    fn from_parts(
        is_enabled: bool,
        revision: u64,
        key: Bytes,
        users: BTreeMap<u64, User>,
        roles: &[Role],
    ) -> Result<Self, &'static str> {
        let text = |name: &Bytes| String::from_utf8(name.to_vec()).map_err(|_| "a name is no text");
        let numbers = users.iter().map(|(number, user)| Ok((text(&user.name)?, *number)));
        let roles = roles.iter().map(|role| Ok((text(&role.name)?, deep_copy_role(role))));
        Ok(Self {
            is_enabled,
            revision,
            key,
            numbers: numbers.collect::<Result<_, &'static str>>()?,
            users,
            roles: roles.collect::<Result<_, &'static str>>()?,
        })
    }
}

/// Copies a user, so that it does not keep the buffer of the whole record alive.
fn deep_copy_user(user: &User) -> User {
    User {
        name: Bytes::copy_from_slice(&user.name),
        password: Bytes::copy_from_slice(&user.password),
        ..user.clone()
    }
}

fn deep_copy_role(role: &Role) -> Role {
    let mut role = Role {
        name: Bytes::copy_from_slice(&role.name),
        ..role.clone()
    };
    for permission in &mut role.key_permission {
        permission.key = Bytes::copy_from_slice(&permission.key);
        permission.range_end = Bytes::copy_from_slice(&permission.range_end);
    }
    role
}
