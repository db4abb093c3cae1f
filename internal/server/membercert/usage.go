package membercert

import (
	"context"
	"crypto/x509"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
)

// NoteUse records that a client has connected with cert.
func (r *Renewal) NoteUse(cert policy.Certificate, leaf *x509.Certificate) {
	r.Authority.Usage.NoteCertificateUse(cert)
	r.Authority.Unrecorded.Note(cert, leaf)
	r.Authority.StaleClients.NoteUse(cert, leaf)
}

// ReviewStaleClients records the clients that have kept an expired certificate.
func (r *Renewal) ReviewStaleClients(ctx context.Context) {
	if err := r.Authority.StaleClients.Review(ctx); err != nil {
		r.Env.Log.Debug("failed to record a client that has kept an expired certificate", "error", err)
	}
}

// RecordUnknown records the certificates that clients have presented and that have no record.
func (r *Renewal) RecordUnknown(ctx context.Context) {
	if err := r.Authority.Unrecorded.Record(ctx); err != nil {
		r.Env.Log.Debug("failed to record a certificate that was issued elsewhere; retrying", "error", err)
	}
}

// StoreLastUses periodically stores the last-use time of credentials. An open connection counts as
// a use.
func (r *Renewal) StoreLastUses() {
	for wait.For(r.Life.Ctx, time.Minute) {
		for _, l := range r.Registry.Incoming() {
			if l.Principal.Kind() == policy.Holder {
				r.Authority.Usage.NoteCertificateUse(l.Certificates[0])
			}
		}
		ctx, cancel := context.WithTimeout(r.Life.Ctx, 30*time.Second)
		if err := r.Authority.Usage.Flush(ctx); err != nil {
			r.Env.Log.Debug("failed to store the last-use times of credentials", "error", err)
		}
		cancel()
	}
}
