//! Changes of users and roles, which log entries carry.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribunal_proto::authpb::{Permission, Role, User};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::peer::AuthChange;
use tribunal_proto::peer::auth_change::{Change, Enable};

use super::{Auth, AuthError, ROOT};

impl Auth {
    /// Applies a change from a log entry. Returns whether anything has changed.
    ///
    /// # Errors
    /// The change is refused, and has changed nothing.
    pub fn apply(&mut self, change: &AuthChange) -> Result<bool, AuthError> {
        let has_changed = match &change.change {
            // As in etcd, enabling authentication does not increase the revision, but disabling it does.
            Some(Change::Enable(enable)) => return self.enable(enable),
            Some(Change::Disable(_)) => std::mem::take(&mut self.is_enabled),
            Some(Change::UserAdd(request)) => self.add_user(request)?,
            Some(Change::UserDelete(request)) => self.delete_user(request)?,
            Some(Change::UserChangePassword(request)) => self.change_password(request)?,
            Some(Change::UserGrantRole(request)) => self.grant_role(request)?,
            Some(Change::UserRevokeRole(request)) => self.revoke_role(request)?,
            Some(Change::RoleAdd(request)) => self.add_role(request)?,
            Some(Change::RoleDelete(request)) => self.delete_role(request)?,
            Some(Change::RoleGrantPermission(request)) => self.grant_permission(request)?,
            Some(Change::RoleRevokePermission(request)) => self.revoke_permission(request)?,
            None => false,
        };
        self.revision += u64::from(has_changed);
        Ok(has_changed)
    }

    fn enable(&mut self, enable: &Enable) -> Result<bool, AuthError> {
        if !self.is_enabled {
            let (_, root) = self.user(ROOT).ok_or(AuthError::NoRootUser)?;
            if !root.roles.iter().any(|role| role == ROOT) {
                return Err(AuthError::NoRootRole);
            }
        } else if !self.key.is_empty() {
            return Ok(false);
        }
        self.is_enabled = true;
        self.key = Bytes::copy_from_slice(&enable.key);
        Ok(true)
    }

    fn add_user(&mut self, request: &pb::AuthUserAddRequest) -> Result<bool, AuthError> {
        if request.name.is_empty() {
            return Err(AuthError::UserEmpty);
        }
        if self.numbers.contains_key(&request.name) {
            return Err(AuthError::UserExists);
        }
        let options = request.options.unwrap_or_default();
        let password = if options.no_password {
            Bytes::new()
        } else {
            request.hashed_password.clone().into()
        };
        let user = User {
            name: request.name.clone().into(),
            password,
            roles: Vec::new(),
            options: Some(options),
        };
        // Greater than the reserved numbers, and than the number of any earlier user.
        let number = self.revision + 2;
        self.numbers.insert(request.name.clone(), number);
        self.users.insert(number, user);
        Ok(true)
    }

    fn delete_user(&mut self, request: &pb::AuthUserDeleteRequest) -> Result<bool, AuthError> {
        if self.is_enabled && request.name == ROOT {
            return Err(AuthError::Senseless);
        }
        let number = self.numbers.remove(&request.name).ok_or(AuthError::UserNotFound)?;
        self.users.remove(&number);
        Ok(true)
    }

    fn change_password(&mut self, request: &pb::AuthUserChangePasswordRequest) -> Result<bool, AuthError> {
        let user = self.user_mut(&request.name)?;
        if !user.options.is_some_and(|options| options.no_password) {
            user.password = request.hashed_password.clone().into();
        }
        Ok(true)
    }

    fn grant_role(&mut self, request: &pb::AuthUserGrantRoleRequest) -> Result<bool, AuthError> {
        let exists = request.role == ROOT || self.roles.contains_key(&request.role);
        let user = self.user_mut(&request.user)?;
        if !exists {
            return Err(AuthError::RoleNotFound);
        }
        match user.roles.binary_search(&request.role) {
            Ok(_) => Ok(false),
            Err(place) => {
                user.roles.insert(place, request.role.clone());
                Ok(true)
            }
        }
    }

    fn revoke_role(&mut self, request: &pb::AuthUserRevokeRoleRequest) -> Result<bool, AuthError> {
        if self.is_enabled && request.name == ROOT && request.role == ROOT {
            return Err(AuthError::Senseless);
        }
        let user = self.user_mut(&request.name)?;
        let place = user.roles.binary_search(&request.role);
        user.roles.remove(place.map_err(|_| AuthError::RoleNotGranted)?);
        Ok(true)
    }

    fn add_role(&mut self, request: &pb::AuthRoleAddRequest) -> Result<bool, AuthError> {
        if request.name.is_empty() {
            return Err(AuthError::RoleEmpty);
        }
        if self.roles.contains_key(&request.name) {
            return Err(AuthError::RoleExists);
        }
        let role = Role {
            name: request.name.clone().into(),
            key_permission: Vec::new(),
        };
        self.roles.insert(request.name.clone(), role);
        Ok(true)
    }

    fn delete_role(&mut self, request: &pb::AuthRoleDeleteRequest) -> Result<bool, AuthError> {
        if self.is_enabled && request.role == ROOT {
            return Err(AuthError::Senseless);
        }
        self.roles.remove(&request.role).ok_or(AuthError::RoleNotFound)?;
        for user in self.users.values_mut() {
            user.roles.retain(|role| *role != request.role);
        }
        Ok(true)
    }

    fn grant_permission(&mut self, request: &pb::AuthRoleGrantPermissionRequest) -> Result<bool, AuthError> {
        let granted = request.perm.as_ref().ok_or(AuthError::PermissionNotGiven)?;
        if !has_nonempty_range(granted) {
            return Err(AuthError::Senseless);
        }
        let role = role_mut(&mut self.roles, &request.name)?;
        let permissions = &mut role.key_permission;
        match permissions
            .iter_mut()
            .find(|known| has_same_range(known, &granted.key, &granted.range_end))
        {
            Some(known) => known.perm_type = granted.perm_type,
            None => {
                let place = permissions.partition_point(|known| known.key <= granted.key);
                permissions.insert(
                    place,
                    Permission {
                        key: Bytes::copy_from_slice(&granted.key),
                        range_end: Bytes::copy_from_slice(&granted.range_end),
                        ..*granted
                    },
                );
            }
        }
        Ok(true)
    }

    fn revoke_permission(&mut self, request: &pb::AuthRoleRevokePermissionRequest) -> Result<bool, AuthError> {
        let role = role_mut(&mut self.roles, &request.role)?;
        let before = role.key_permission.len();
        role.key_permission
            .retain(|known| !has_same_range(known, &request.key, &request.range_end));
        if role.key_permission.len() == before {
            return Err(AuthError::PermissionNotGranted);
        }
        Ok(true)
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User, AuthError> {
        let number = self.numbers.get(name).ok_or(AuthError::UserNotFound)?;
        self.users.get_mut(number).ok_or(AuthError::UserNotFound)
    }
}

fn role_mut<'a>(roles: &'a mut BTreeMap<String, Role>, name: &str) -> Result<&'a mut Role, AuthError> {
    roles.get_mut(name).ok_or(AuthError::RoleNotFound)
}

fn has_same_range(permission: &Permission, key: &[u8], range_end: &[u8]) -> bool {
    permission.key == key && permission.range_end == range_end
}

/// Returns true if a permission's range can contain a key.
fn has_nonempty_range(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || range_end[..] == [0] || key < range_end)
}
