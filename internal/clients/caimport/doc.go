// Package caimport reads an external CA for import. It supports an `openssl ca` or easy-rsa
// directory, a certificate with its key, a PKCS #12 file, and a file written by `holdfast ca
// export`.
//
// The package locates the files, validates all of them before anything is sent, and reports what
// will behave differently after the import. It does not modify files or contact the cluster.
//
// An unreadable revocation is always an error, never just a note. Records are streamed, so memory
// use does not grow with the size of the index. CRLs are read into memory in full.
package caimport
