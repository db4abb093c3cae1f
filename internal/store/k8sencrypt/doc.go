// Package k8sencrypt implements Kubernetes' EncryptionConfiguration: it encrypts and decrypts values as the file says, with the same
// formats as kube-apiserver.
//
// Job: a strict parser and validator of the file; the providers identity, aescbc, aesgcm and secretbox with their prefixes,
// associated data, order of keys and error texts; which resource a key of the store belongs to.
//
// Not its job: where the configuration comes from, who may read, when a value is encrypted (core), who keeps the keys (state).
//
// Invariants: a Set never changes. Decrypt is a pure function of the Set, the key and the stored bytes, so that every member gets the same
// result. Randomness is injected. No input causes a panic. An error contains no secret and no byte of a value. A Set never writes a value
// that it could not read.
//
// The formats are docs/formats/encryption-configuration.md.
package k8sencrypt
