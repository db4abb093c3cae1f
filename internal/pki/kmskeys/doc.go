// Package kmskeys manages the key encryption keys behind `holdfast kms`, the KMS v2 plugin for
// Kubernetes.
//
// Keys creates, rotates and disables the keys, encrypts and decrypts with them, and decides which
// callers may use them. It also removes a Kubernetes encryption configuration that is no longer
// needed. A key never leaves the members and is stored only in encrypted form. docs/formats/kms.md
// describes the rows and the ciphertext.
//
// Issuing certificates belongs in pki/authority, the HTTP handlers in server/adminapi, and the
// plugin's gRPC service in clients/kmsapi.
package kmskeys
