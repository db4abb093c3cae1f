package consulcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"time"

	"holdfast.dev/holdfast/internal/clients/consulrun"
)

// consulWatch prints the watched data once, or runs a handler whenever the data changes.
func consulWatch(args []string, std streams) error {
	set, c := clientFlags("watch")
	handler := childFlags(set, std)
	kind := set.String("type", "", "watch type: key, keyprefix, services, nodes, service, checks or event")
	params := url.Values{}
	for name, what := range map[string]string{
		"key": "key to watch (type key)", "prefix": "key prefix to watch (type keyprefix)", "service": "service to watch (types service, checks)",
		"tag": "watch only instances with this tag; may be repeated (type service)", "passingonly": "if true, watch only healthy instances (type service)",
		"state": "watch only checks in this state (type checks)", "name": "watch only events with this name (type event)",
		"filter": "filter expression to apply to the results (types services, nodes, service, checks)",
	} {
		set.Func(name, what, func(text string) error {
			if name != "tag" {
				params.Del(name)
			}
			if text != "" {
				params.Add(name, text)
			}
			return nil
		})
	}
	if err := parse(set, args, std, "watch -type TYPE [flags] [HANDLER...]", 0, -1); err != nil {
		return err
	}
	if *kind == "" {
		return std.fail("Watch type must be specified: -type key, keyprefix, services, nodes, service, checks or event")
	}
	watch, err := consulrun.NewWatch(*kind, params)
	if err != nil {
		return std.fail(err.Error())
	}
	if err := c.checkReachable(std); err != nil {
		return err
	}
	ctx, stop := untilSignal()
	defer stop()
	handler.Args, handler.Env = set.Args(), c.tokenEnv
	for {
		view, index, err := watch.Next(ctx, c.api(), func(err error, after time.Duration) {
			fmt.Fprintf(std.err, "Watch errored: %v; retry in %s\n", err, after)
		})
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return std.failWith("Error querying Consul agent", err)
		case len(handler.Args) == 0:
			var text bytes.Buffer
			if err := json.Indent(&text, view, "", "    "); err != nil {
				return err
			}
			fmt.Fprintln(std.out, text.String())
			return nil
		}
		if err := runHandler(ctx, *handler, view, index, std); err != nil {
			return err
		}
	}
}

func runHandler(ctx context.Context, handler consulrun.Command, view []byte, index uint64, std streams) error {
	handler.Stdin = bytes.NewReader(fmt.Appendf(nil, "%s\n", view))
	child, err := handler.Start(fmt.Sprintf("CONSUL_INDEX=%d", index))
	if err != nil {
		return std.failWith("Error starting handler", err)
	}
	select {
	case <-child.Done():
	case <-ctx.Done():
		child.Stop(signalOf(ctx), childGrace)
	}
	if err := child.Wait(); err != nil {
		return std.failWith("Error executing handler", err)
	}
	return nil
}

// consulEvent fires a user event.
func consulEvent(args []string, std streams) error {
	set, c := clientFlags("event")
	name := set.String("name", "", "the name of the event")
	q := url.Values{}
	for filter, what := range map[string]string{"node": "node name", "service": "service name", "tag": "tag of -service"} {
		set.Func(filter, "regular `expression` that selects recipients by "+what, func(text string) error {
			q.Set(filter, text)
			_, err := regexp.Compile(text)
			return err
		})
	}
	if err := parse(set, args, std, "event -name NAME [flags] [PAYLOAD]", 0, 1); err != nil {
		return err
	}
	switch {
	case *name == "":
		return std.fail("Event name must be specified: -name NAME")
	case q.Get("tag") != "" && q.Get("service") == "":
		return std.fail("Cannot provide tag filter without service filter.")
	}
	event, err := callJSON[struct{ ID string }](c, http.MethodPut, "/v1/event/fire/"+url.PathEscape(*name), q, []byte(set.Arg(0)))
	if err != nil {
		return std.failWith("Error firing event", err)
	}
	fmt.Fprintf(std.out, "Event ID: %s\n", event.ID)
	return nil
}
