package adminapi

import (
	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
)

func serveUsage(m *mux) {
	serve(m, api.ShowUsage, func(c *call, q admintypes.UsageQuery) (admintypes.Usage, error) {
		if q == (admintypes.UsageQuery{}) {
			return c.Usage(c.ctx)
		}
		return c.Holder(c.ctx, q)
	})
}
