// The tutorial with etcd's own Go client. Enter starts the next chapter.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	etcd "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const config, color, size = "tutorial/config/", config + "color", config + "size"

var client *etcd.Client

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

// retry runs a call that is safe to repeat. The client moves to another node by itself, but it
// does not repeat a write whose outcome is unknown.
func retry[T any](call func(context.Context) (T, error)) T {
	for attempt := 1; ; attempt++ {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		result, err := call(ctx)
		cancel()
		if err == nil || attempt == 5 {
			return must(result, err)
		}
		time.Sleep(200 * time.Millisecond)
	}
}

func do(op etcd.Op) etcd.OpResponse {
	return retry(func(ctx context.Context) (etcd.OpResponse, error) { return client.Do(ctx, op) })
}

func grant(ttl int64) etcd.LeaseID {
	return retry(func(ctx context.Context) (*etcd.LeaseGrantResponse, error) {
		return client.Grant(ctx, ttl)
	}).ID
}

func read(key string, options ...etcd.OpOption) string {
	return string(do(etcd.OpGet(key, options...)).Get().Kvs[0].Value)
}

// putIf writes a value that no other client writes, if the condition holds.
func putIf(condition etcd.Cmp, key, value string) string {
	then, otherwise := []etcd.Op{etcd.OpPut(key, value)}, []etcd.Op{etcd.OpGet(key)}
	result := do(etcd.OpTxn([]etcd.Cmp{condition}, then, otherwise)).Txn()
	// An attempt whose answer was lost may have succeeded. Our value then shows that.
	found := result.Responses[0].GetResponseRange().GetKvs()
	if result.Succeeded || len(found) == 1 && string(found[0].Value) == value {
		return "written"
	}
	return "refused"
}

// firstEvent watches until there is a change. The client resumes a watch at another node.
func firstEvent(key string, options ...etcd.OpOption) *etcd.Event {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	response := <-client.Watch(ctx, key, options...)
	return must(response.Events, response.Err())[0]
}

func revisions() {
	do(etcd.OpDelete("tutorial/", etcd.WithPrefix()))
	first := do(etcd.OpPut(color, "blue")).Put().Header.Revision
	do(etcd.OpPut(color, "green"))
	fmt.Printf("revisions: %s now, %s before\n", read(color), read(color, etcd.WithRev(first)))
}

func compareAndSet() {
	seen := do(etcd.OpGet(color)).Get().Kvs[0].ModRevision
	unchanged := etcd.Compare(etcd.ModRevision(color), "=", seen)
	ann := putIf(unchanged, color, "red")
	bob := putIf(unchanged, color, "pink")
	fmt.Printf("compare-and-set: red %s, pink %s\n", ann, bob)
}

func listThenWatch() {
	listed := do(etcd.OpGet(config, etcd.WithPrefix())).Get()
	do(etcd.OpPut(size, "large")) // This happens between the list and the watch.
	event := firstEvent(config, etcd.WithPrefix(), etcd.WithRev(listed.Header.Revision+1))
	fmt.Printf("list-then-watch: listed %s, saw %s\n", listed.Kvs[0].Value, event.Kv.Value)
}

func leases() {
	const key = "tutorial/services/web"
	start := do(etcd.OpPut(key, "10.0.0.7:80", etcd.WithLease(grant(3)))).Put().Header.Revision
	// A live service would call client.KeepAlive. This one has crashed.
	event := firstEvent(key, etcd.WithRev(start), etcd.WithFilterPut())
	fmt.Printf("leases: %s has expired\n", event.Kv.Key)
}

func lock(name string) *concurrency.Mutex {
	session := must(concurrency.NewSession(client, concurrency.WithLease(grant(30))))
	mutex := concurrency.NewMutex(session, name)
	retry(func(ctx context.Context) (any, error) { return nil, mutex.Lock(ctx) })
	return mutex
}

func locks() {
	annLock := lock("tutorial/lock")
	do(etcd.OpDelete(annLock.Key())) // As if Ann had stalled until her lease ended.
	bobLock := lock("tutorial/lock")
	bob := putIf(bobLock.IsOwner(), "tutorial/report", "bob")
	ann := putIf(annLock.IsOwner(), "tutorial/report", "ann")
	retry(func(ctx context.Context) (any, error) { return nil, bobLock.Unlock(ctx) })
	fmt.Printf("locks: bob %s, ann %s\n", bob, ann)
}

func undo() {
	before := do(etcd.OpGet(color)).Get().Header.Revision
	do(etcd.OpDelete(color))
	// The condition protects a value that somebody else has written since.
	absent := etcd.Compare(etcd.CreateRevision(color), "=", 0)
	putIf(absent, color, read(color, etcd.WithRev(before)))
	fmt.Printf("undo: %s is back\n", read(color))
}

func main() {
	nodes := cmp.Or(os.Getenv("RAFT_CLUSTER"), "localhost:8001,localhost:8002,localhost:8003")
	client = must(etcd.New(etcd.Config{Endpoints: strings.Split(nodes, ","), Logger: zap.NewNop()}))
	defer client.Close()
	revisions()
	for _, chapter := range []func(){compareAndSet, listThenWatch, leases, locks, undo} {
		fmt.Scanln()
		chapter()
	}
}
