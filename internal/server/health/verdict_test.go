package health

import (
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestVerdict(t *testing.T) {
	t.Parallel()
	quorum := admintypes.StatusQuorum{Voters: 3, Text: "the quorum"}
	for _, c := range []struct {
		status  admintypes.Status
		want    string
		healthy bool
	}{
		{admintypes.Status{}, "the queried member runs an earlier release that does not report problems; upgrade it", false},
		{admintypes.Status{Quorum: quorum, Needs: make([]admintypes.StatusNeed, 1)}, "1 problem found; the quorum", false},
		{admintypes.Status{Quorum: quorum, Needs: make([]admintypes.StatusNeed, 2)}, "2 problems found; the quorum", false},
		{admintypes.Status{Quorum: quorum, Advice: make([]admintypes.StatusNeed, 1)}, "no problems found; the quorum", true},
	} {
		if summary, detail := c.status.Verdict(); summary+"; "+detail != c.want || c.status.Healthy() != c.healthy {
			t.Errorf("got %q, %q, %v; want %q, %v", summary, detail, c.status.Healthy(), c.want, c.healthy)
		}
	}
}

func TestMemberFromReport(t *testing.T) {
	t.Parallel()
	var unknown, known admintypes.StatusMember
	if describeMember(&unknown, &memberReport{FreeDisk: -1}); unknown.Disk != nil || unknown.Certificate != nil {
		t.Errorf("a report without a disk and certificates gives %+v", unknown)
	}
	describeMember(&known, &memberReport{FreeDisk: 0, TotalDisk: 100, Reserve: 10, Certificates: []admintypes.StatusCertificate{
		{Side: "client", NotAfter: time.Unix(2, 0)}, {Side: "peer", NotAfter: time.Unix(1, 0)},
	}})
	if *known.Disk != (admintypes.StatusDisk{Total: 100, Reserve: 10}) || known.Certificate.Side != "peer" {
		t.Errorf("got %+v and %+v", known.Disk, known.Certificate)
	}
}
