package authority

import (
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// The test is not parallel, because it counts the allocations of the process.
func TestCostIsLinearInNumberOfCAs(t *testing.T) {
	h, ctx := newHouse(t), t.Context()
	jobs := map[string]func() error{
		"Collisions": func() error { _, err := h.Inventory.Collisions(ctx); return err },
		"List":       func() error { _, err := h.Describer.List(ctx); return err },
		"Maintain":   func() error { return h.Maintain(ctx) },
		"sources": func() error {
			_, err := h.Inventory.sources(ctx, pkitypes.CredentialQuery{By: "ann"})
			return err
		},
	}
	created := 0
	costPerCA := func(n int) map[string]float64 {
		for ; created < n; created++ {
			h.create(fmt.Sprint("ca", created))
		}
		cost := map[string]float64{}
		for name, job := range jobs {
			cost[name] = testing.AllocsPerRun(2, func() { h.check(job()) }) / float64(n)
		}
		return cost
	}
	few, many := costPerCA(8), costPerCA(64)
	for name := range jobs {
		if many[name] > 2*few[name] {
			t.Errorf("%s allocates %.0f times for each of 8 CAs, but %.0f times for each of 64", name, few[name], many[name])
		}
	}
}
