// Package pkitypes defines the types, constants and errors that the certificate authority (CA) and
// the KMS keys exchange with their clients.
//
// Programs on hosts import this package instead of the CA, so they do not depend on the store. The
// JSON names are part of the API and must not change. The reason of any error that a client checks
// with errors.Is must not change either, because errors are compared by their text. Some types are
// also stored; see docs/formats/pki.md.
//
// Issuing, revoking and validating requests belong in pki/authority, and the KMS keys in
// pki/kmskeys. Routes and bodies that exist only in the HTTP API belong in api/admintypes.
package pkitypes
