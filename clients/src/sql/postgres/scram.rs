//! The client's side of SCRAM-SHA-256 (RFC 5802 and RFC 7677), without channel binding.

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::{digest, hmac, pbkdf2};

use crate::sql::wire::{SqlError, broken, malformed};

/// Limits the CPU time that a server can demand. PostgreSQL's default is 4,096.
const ITERATIONS_MAX: u32 = 1_000_000;

/// One exchange.
pub(super) struct Scram {
    /// PostgreSQL ignores it, and uses the name from the startup message.
    user: &'static str,
    nonce: String,
}

impl Scram {
    pub fn new() -> Result<Self, SqlError> {
        let mut nonce = [0; 18];
        let filled = SystemRandom::new().fill(&mut nonce);
        filled.map_err(|_| broken("the system provides no random numbers"))?;
        let nonce = BASE64.encode(nonce);
        Ok(Self { user: "", nonce })
    }

    pub fn first_message(&self) -> String {
        format!("n,,n={},r={}", self.user, self.nonce)
    }

    /// Returns the response to the server's challenge, and the message that the server must send last.
    pub fn respond(&self, password: &str, challenge: &str) -> Result<(String, String), SqlError> {
        let field = |prefix| challenge.split(',').find_map(|field| field.strip_prefix(prefix));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = field("s=").and_then(|salt| BASE64.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse::<NonZeroU32>().ok());
        let iterations = iterations.filter(|count| count.get() <= ITERATIONS_MAX);
        let ((nonce, salt), iterations) = nonce.zip(salt).zip(iterations).ok_or_else(malformed)?;

        let mut salted = [0; 32];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            &salt,
            password.as_bytes(),
            &mut salted,
        );
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
        let unproved = format!("c=biws,r={nonce}");
        let exchange = format!("n={},r={},{challenge},{unproved}", self.user, self.nonce);
        let key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(&digest::SHA256, key.as_ref()).as_ref(), &exchange);
        let proof: Vec<u8> = key
            .as_ref()
            .iter()
            .zip(signature.as_ref())
            .map(|(a, b)| a ^ b)
            .collect();
        let expected = sign(sign(&salted, "Server Key").as_ref(), &exchange);
        Ok((
            format!("{unproved},p={}", BASE64.encode(proof)),
            format!("v={}", BASE64.encode(expected)),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_7677_is_reproduced() {
        let scram = Scram {
            user: "user",
            nonce: "rOprNGfwEbeRWgbNEkqO".to_owned(),
        };
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (proof, signature) = scram.respond("pencil", challenge).unwrap();
        assert!(
            proof.ends_with(",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="),
            "{proof}"
        );
        assert_eq!(signature, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        for (right, wrong) in [("r=rO", "r=x"), ("i=4096", "i=0"), ("i=4096", "i=4000000000")] {
            assert!(scram.respond("pencil", &challenge.replace(right, wrong)).is_err());
        }
    }
}
