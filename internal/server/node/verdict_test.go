package node

import (
	"testing"
	"time"
)

func TestVerdict(t *testing.T) {
	t.Parallel()
	quorum := StatusQuorum{Voters: 3, Text: "the quorum"}
	for _, c := range []struct {
		status  Status
		want    string
		healthy bool
	}{
		{Status{}, "the queried member runs an earlier release that does not report problems; upgrade it", false},
		{Status{Quorum: quorum, Needs: make([]StatusNeed, 1)}, "1 problem found; the quorum", false},
		{Status{Quorum: quorum, Needs: make([]StatusNeed, 2)}, "2 problems found; the quorum", false},
		{Status{Quorum: quorum, Advice: make([]StatusNeed, 1)}, "no problems found; the quorum", true},
	} {
		if summary, detail := c.status.Verdict(); summary+"; "+detail != c.want || c.status.Healthy() != c.healthy {
			t.Errorf("got %q, %q, %v; want %q, %v", summary, detail, c.status.Healthy(), c.want, c.healthy)
		}
	}
}

func TestMemberFromReport(t *testing.T) {
	t.Parallel()
	var unknown, known StatusMember
	if unknown.describe(&memberReport{FreeDisk: -1}); unknown.Disk != nil || unknown.Certificate != nil {
		t.Errorf("a report without a disk and certificates gives %+v", unknown)
	}
	known.describe(&memberReport{FreeDisk: 0, TotalDisk: 100, Reserve: 10, Certificates: []StatusCertificate{
		{Side: "client", NotAfter: time.Unix(2, 0)}, {Side: "peer", NotAfter: time.Unix(1, 0)},
	}})
	if *known.Disk != (StatusDisk{Total: 100, Reserve: 10}) || known.Certificate.Side != "peer" {
		t.Errorf("got %+v and %+v", known.Disk, known.Certificate)
	}
}
