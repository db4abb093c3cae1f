package api

import (
	"net/url"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestAuditQuery(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	for _, q := range []admintypes.AuditQuery{{}, {From: 7}, {Since: at, Signed: true}, {Last: 10, Follow: true}, {Verify: true}} {
		v, err := url.ParseQuery(encodeQuery(q))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ReadAudit.ParseQuery(v); err != nil || got != q {
			t.Errorf("%+v became %+v, %v", q, got, err)
		}
	}
	for _, bad := range []string{"from=-1", "since=yesterday", "form=1", "verify=true&from=2", "verify=true&follow=true", "follow=x"} {
		v, err := url.ParseQuery(bad)
		if err != nil {
			t.Fatal(err)
		}
		if q, err := ReadAudit.ParseQuery(v); err == nil {
			t.Errorf("%s is %+v", bad, q)
		}
	}
}

func TestAuditSearch(t *testing.T) {
	t.Parallel()
	at := time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC)
	q := admintypes.AuditSearch{After: 1, Before: 9, Limit: 3, Actor: "a&b", Action: "user", Outcome: "refused", Text: "\xff", Since: at, Until: at}
	v, _ := url.ParseQuery(encodeQuery(q))
	if got, err := SearchAudit.ParseQuery(v); err != nil || got != q {
		t.Errorf("%+v became %+v, %v", q, got, err)
	}
	for _, bad := range []string{"limit=0", "limit=101", "before=-1", "until=now", "outcome=denied", "from=1"} {
		v, _ := url.ParseQuery(bad)
		if q, err := SearchAudit.ParseQuery(v); err == nil {
			t.Errorf("%s is %+v", bad, q)
		}
	}
}
