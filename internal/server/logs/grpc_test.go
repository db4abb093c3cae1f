package logs

import (
	"strings"
	"testing"
	"testing/synctest"
)

func TestGRPCErrorsAreLimitedAndEscaped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		log := newGRPCLogger(&out)
		for i := range 2 * lineBurst {
			log.Errorf("request %d\nforged", i)
		}
		if lines := strings.Count(out.String(), "\n"); lines != lineBurst || !strings.Contains(out.String(), `request 0\nforged`) {
			t.Errorf("got %d lines, want %d: %.300s", lines, lineBurst, &out)
		}
	})
}
