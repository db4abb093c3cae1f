package load

import (
	"log"
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	if options := os.Getenv(quietVariable); options != "" {
		if err := runQuietClient(options); err != nil {
			log.Fatal(err)
		}
		return
	}
	m.Run()
}
