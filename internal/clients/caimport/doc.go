// Package caimport reads an authority that was kept elsewhere: a directory of `openssl ca` or easy-rsa, a certificate with its key, a PKCS #12 file,
// or a copy that `holdfast ca export` has written.
//
// Job: find the files, check all of them before anything is sent, and say what will not be as it was. Not its job: the cluster.
//
// Invariants: it changes no file. A revocation that cannot be read is an error, never a note. Records are read one at a time, so memory does not grow
// with an index; revocation lists are read whole.
package caimport
