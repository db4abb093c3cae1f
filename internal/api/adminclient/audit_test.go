package adminclient

import (
	"net/url"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzAuditAnswer reads any bytes as a query and as an answer, in pieces.
func FuzzAuditAnswer(f *testing.F) {
	f.Add("from=3&follow=true", []byte("\n{\"record\":\"a\"}\n{\"report\":{\"member\":\"1\",\"first\":1}}\n"), 7)
	f.Add("since=2026-01-02T03:04:05Z", []byte("{\"kind\":3,\"error\":\"x\",\"hint\":\"y\"}\n"), 1)
	f.Add("", []byte("{\"report\":null}\n"), 3)
	f.Fuzz(func(t *testing.T, query string, answer []byte, piece int) {
		fuzztest.Bounded(t, len(query)+len(answer), func() {
			if v, err := url.ParseQuery(query); err == nil {
				if _, err := api.ReadAudit.ParseQuery(v); err != nil {
					fuzztest.Typed(t, err)
				}
				if _, err := api.SearchAudit.ParseQuery(v); err != nil {
					fuzztest.Typed(t, err)
				}
			}
			lines := &auditLines{f: func(line []byte) error {
				if len(line) == 0 {
					t.Error("an empty line is an event")
				}
				return nil
			}}
			piece = max(piece, len(answer)/100, 1)
			for at := 0; at < len(answer); at += piece {
				if _, err := lines.Write(answer[at:min(at+piece, len(answer))]); err != nil {
					return
				}
			}
		})
	})
}
