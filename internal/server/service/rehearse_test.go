package service

import (
	"strings"
	"testing"
)

func TestRehearsalCannotDisturbTheService(t *testing.T) {
	t.Parallel()
	text := parseUnitFile(`[Unit]
Conflicts=harmful.service
[Service]
User=holdfast
ExecStart=/harmful server
RuntimeDirectory=harmful
ExecStopPost=/harmful
[Install]
WantedBy=harmful.target
# drop-in
[Service]
ExecStart=
ExecStart=/usr/bin/holdfast server
EnvironmentFile=/etc/default/%N
`).rehearsal("--flag", "/output")
	for _, want := range []string{"User=holdfast", "EnvironmentFile=/etc/default/holdfast", "ExecStart=/usr/bin/holdfast server --flag"} {
		if !strings.Contains(text, "\n"+want+"\n") || strings.Contains(text, "harmful") {
			t.Fatalf("want %s and no harmful setting:\n%s", want, text)
		}
	}
}
