// Package k8sencrypt implements the Kubernetes EncryptionConfiguration. It encrypts and decrypts
// values as the configuration specifies, using the same formats as kube-apiserver.
//
// The package contains a strict parser and validator; the identity, aescbc, aesgcm and secretbox
// providers, with kube-apiserver's prefixes, associated data, key order and error messages; and the
// mapping from store keys to resources. It does not load the configuration or check permissions.
// Package core decides when to encrypt a value, and package state stores the keys.
//
// A Set is immutable. Decrypt is a pure function of the Set, the key and the stored bytes, so every
// member gets the same result. Randomness is injected. No input causes a panic, and errors never
// contain secrets or value bytes. A Set never writes a value that it cannot read back.
//
// The formats are described in docs/formats/encryption-configuration.md.
package k8sencrypt
