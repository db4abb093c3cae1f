package deployment

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestHostFindsItsEntry(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, listen, list, want string }{
		{"b", "0.0.0.0:2378", "a=127.0.0.1 b=192.0.2.2", "b"},
		{"DB2.example", "0.0.0.0:2378", "a=db1.example b=db2.example", "b"},
		{"db1", "0.0.0.0:2378", "db10.example db1.example", "db1.example"},
		{"db2.example", "0.0.0.0:2378", "db1 db2", "db2"},
		{"vm", "0.0.0.0:3378", "a=127.0.0.1 b=127.0.0.1:3378", "b"},
		{"vm", "127.0.0.2:2378", "a=127.0.0.1 b=127.0.0.2", "b"},
		{"vm", "0.0.0.0:2378", "a=127.0.0.1 b=127.0.0.2", ""},
		{"203", "0.0.0.0:2378", "203.0.113.77", ""},
	} {
		c := config.Server()
		c.Name, c.Listen.Public = test.name, config.MustURLs("https://"+test.listen)
		list, err := config.Cluster{Members: strings.Fields(test.list)}.Entries()
		testkit.Check(t, err)
		if got, _ := member.OwnEntry(t.Context(), c, list); got.Name != test.want {
			t.Errorf("%+v: got the entry %q", test, got.Name)
		}
	}
}
