package adminapi

import (
	"io"
	"log/slog"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
)

// serveMigrations registers the routes that import and export CAs, and that migrate Docker swarms.
func serveMigrations(m *mux) {
	serve(m, api.BeginImport, func(c *call, b admintypes.ImportBegin) (pkitypes.Import, error) {
		return deref(c.Authority.Mover().Begin(c.ctx, c.who, c.name, &b.Authority, b.Records))
	})
	serve(m, api.ImportRecords, func(c *call, b admintypes.ImportRecords) (pkitypes.Import, error) {
		return deref(c.Authority.Mover().Add(c.ctx, c.who, c.name, c.id, b.From, b.Records))
	})
	serve(m, api.FinishImport, func(c *call, b pkitypes.Portable) (pkitypes.Import, error) {
		return deref(c.Authority.Mover().Finish(c.ctx, c.who, c.name, c.id, &b))
	})
	serve(m, api.ExportCA, (*call).exportCA)
	serve(m, api.SwarmRoot, func(c *call, _ api.None) (admintypes.SwarmRoot, error) {
		root, err := c.Authority.Swarms.SwarmRoot(c.ctx, c.who, c.name)
		if err != nil {
			return admintypes.SwarmRoot{}, err
		}
		return admintypes.SwarmRoot{Root: string(certs.EncodeCertificates(root))}, nil
	})
	serve(m, api.MoveSwarm, func(c *call, b admintypes.SwarmBody) (out admintypes.SwarmAnswer, err error) {
		s := pkitypes.SwarmStep{Authority: c.name, Swarm: c.id, Way: b.Way, Shared: b.Shared}
		if b.Roots != "" {
			if s.Roots, err = certs.ParseCertificates([]byte(b.Roots)); err != nil {
				return out, pkitypes.ErrBadRequest.WithHint("invalid swarm root certificate: %v", err)
			}
		}
		out.More, err = c.Authority.Swarms.MoveSwarm(c.ctx, c.who, s)
		return out, err
	})
}

func (c *call) exportCA(q api.ExportQuery) (api.Raw, error) {
	out := c.stream()
	var file io.WriteCloser
	err := c.Authority.Mover().Export(c.ctx, c.who, c.name, func() (_ io.Writer, err error) {
		if file, err = c.Backups.BeginAuthority(c.ctx, c.who, c.name, q.Recipients, out); err != nil {
			return nil, err
		}
		return file, out.control.Flush() // start the response before the client times out
	})
	if err == nil {
		err = file.Close()
	}
	if err == nil {
		c.Log.Info("exported an encrypted copy of a CA", "name", c.name, "by", c.who.String(), "remote-addr", c.r.RemoteAddr)
	}
	return nil, c.abortIfStarted(out, err, slog.LevelWarn, "failed to send a CA export; the client's copy is incomplete", "name", c.name)
}
