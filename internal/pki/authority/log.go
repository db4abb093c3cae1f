package authority

import (
	"context"

	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/security/policy"
)

// CertificateLog appends what is issued to the log of certificates, and hands that log to who may read it.
type CertificateLog struct {
	*base
	own *ClusterIssuers

	issuedLog *certlog.Log
}

// CertificateLog returns the log of all certificates, if who may read them.
func (c *CertificateLog) CertificateLog(who policy.Principal) (*certlog.Log, error) {
	if err := c.MayRead(who); err != nil {
		return nil, err
	}
	return c.issuedLog, c.own.ready()
}

// AppendLog appends new certificates to that log. The leader calls it regularly.
func (c *CertificateLog) AppendLog(ctx context.Context) error {
	if c.own.Root() == nil {
		return nil
	}
	return c.issuedLog.Append(ctx)
}
