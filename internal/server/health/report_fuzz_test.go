package health

import (
	"encoding/json"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzReport decodes any report or request of another member. An accepted one has a limited number of addresses, and no control characters for a
// terminal.
func FuzzReport(f *testing.F) {
	for _, v := range []any{
		introduction{PeerURLs: []string{"https://10.0.0.1:2380", "unix:///run/x"}},
		memberReport{Version: "0.1.0", Silent: map[string]int64{"1": 2}, Moved: map[string][]string{"2": {"https://b:1"}}, Certificates: []admintypes.StatusCertificate{{Side: "peer", Use: "server"}}},
		memberReport{Certificates: []admintypes.StatusCertificate{{Side: "\x1b[2J", Use: "server"}}},
	} {
		data, err := json.Marshal(v)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte(`{"peerURLs":["x"]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			if urls, err := decodeIntroduction(data); err == nil && len(urls) > maxAddresses {
				t.Errorf("%d addresses", len(urls))
			}
			r, err := decodeReport(data)
			if err != nil {
				return
			}
			text := r.Version
			for _, c := range r.Certificates {
				text += c.Side + c.Use
			}
			if strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
				t.Errorf("taken for words: %q", text)
			}
		})
	})
}
