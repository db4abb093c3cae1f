package adminapi

import (
	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
)

func serveDiagnostics(m *mux) {
	serve(m, api.CollectDiagnostics, func(c *call, req admintypes.DiagnosticsRequest) (admintypes.Diagnostics, error) {
		if err := c.Core.Administer(c.who, c.action, "debug bundle", ""); err != nil {
			return admintypes.Diagnostics{}, err
		}
		return c.Diagnostics(c.ctx, req)
	})
}
