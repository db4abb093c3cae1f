package authority

import (
	"context"

	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/security/policy"
)

// CertificateLog appends issued certificates to the certificate log and gives authorized callers
// access to it.
type CertificateLog struct {
	*base
	own *ClusterIssuers

	issuedLog *certlog.Log
}

// CertificateLog returns the certificate log if who is allowed to read it.
func (c *CertificateLog) CertificateLog(who policy.Principal) (*certlog.Log, error) {
	if err := c.MayRead(who); err != nil {
		return nil, err
	}
	return c.issuedLog, c.own.ready()
}

// AppendLog appends new certificates to the certificate log. The leader calls it periodically.
func (c *CertificateLog) AppendLog(ctx context.Context) error {
	if c.own.Root() == nil {
		return nil
	}
	return c.issuedLog.Append(ctx)
}
