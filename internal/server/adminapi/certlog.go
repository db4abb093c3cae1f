package adminapi

import (
	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

func serveLog(m *mux) {
	serve(m, api.LogHead, func(c *call, q api.LogQuery) (pkitypes.LogHead, error) {
		log, err := c.Authority.CertificateLog.CertificateLog(c.who)
		if err != nil {
			return pkitypes.LogHead{}, err
		}
		return log.Head(c.ctx, q.Size)
	})
	serve(m, api.LogEntries, func(c *call, q api.LogPage) (pkitypes.LogEntries, error) {
		log, err := c.Authority.CertificateLog.CertificateLog(c.who)
		if err != nil {
			return pkitypes.LogEntries{}, err
		}
		entries, err := log.Entries(c.ctx, q.Size, q.From)
		return pkitypes.LogEntries{Entries: entries}, err
	})
	serve(m, api.FindLogEntry, func(c *call, b api.LogSearch) (pkitypes.LogEntry, error) {
		log, err := c.Authority.CertificateLog.CertificateLog(c.who)
		if err != nil {
			return pkitypes.LogEntry{}, err
		}
		cert, err := pemfile.ParseCertificate(b.Certificate)
		if err != nil {
			return pkitypes.LogEntry{}, pkitypes.ErrBadRequest.WithHint("invalid certificate: %v", err)
		}
		return log.Find(c.ctx, b.Size, cert.SerialNumber.Text(16), cert.Raw)
	})
}
