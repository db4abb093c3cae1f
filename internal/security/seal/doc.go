// Package seal implements encryption at rest. To seal data means to encrypt and authenticate it.
// The package provides the key hierarchy, the sealed file formats, and the encrypting file system
// that Pebble runs on.
//
// The package also contains the key encryption key (KEK) providers, each in its own source file, as
// well as the KEYRING file, write-once objects (format 1), append-only streams (format 2), small
// sealed files, the scrubber, and re-encryption. Other packages choose a server's KEK, manage the secrets that
// members share, and implement the Kubernetes formats. Callers must lock the data directory (LOCK)
// before using the keyring.
//
// Every sealed file is self-describing. A file's key is derived from the keyring, the file's
// header, and the file's place, which is its path relative to the keyring's directory. There is no
// file registry, and a file without metadata is never treated as plaintext. Data is authenticated
// before it is returned to a caller. No (key, nonce) pair is used twice: each object is written
// once under its own key, and streams use a random nonce for every frame.
//
// A crash may leave an unfinished object, or a torn tail in the newest stream segment. Crash damage
// is distinguished from tampering and never affects synced data. After a failed write or sync, the
// file handle is unusable.
//
// Keyring.change and streamFile.mu are acquired before Keyring.mu. Keyring.mu, nameGuard.mu,
// readFile.mu and FS.mu are leaf locks. A StreamWriter is not safe for concurrent use, except for
// its ReadFrame and Outdated methods.
//
// The formats are specified in docs/formats/keyring.md, sealed-object.md and sealed-stream.md.
package seal
