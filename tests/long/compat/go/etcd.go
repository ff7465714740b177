//go:build go1.23

// Makes the members of etcd's integration tests child processes. go_suites.py removes etcd's
// functions that have the same names as these, and gives each member a *server.

package integration

import (
	"context"
	"crypto/tls"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/client/v2"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	"raft-kv.test/process"
)

// server stands in for a member's embedded server.
type server struct {
	// Holds only the configuration, so a test of etcd's internals compiles, but panics.
	*etcdserver.EtcdServer
	child  *process.Process
	proxy  *process.Proxy
	member *member
	id     types.ID
}

// running is the set of all *server that have not been closed.
var running sync.Map

// ID is read from the metrics, because Status can need a log-in.
func (s *server) ID() types.ID {
	pattern := regexp.MustCompile(`etcd_server_id\{server_id="(\w+)"`)
	if s.id == 0 {
		s.child.AwaitOrExit(func() bool {
			if match := pattern.FindStringSubmatch(s.child.Get("/metrics")); match != nil {
				s.id, _ = types.IDFromString(match[1])
			}
			return s.id != 0
		})
	}
	return s.id
}

func (s *server) hasLeader() bool { return s.child.Is("etcd_server_has_leader") }
func (s *server) isLeader() bool  { return s.child.Is("etcd_server_is_leader") }

func (s *server) Leader() types.ID {
	if s.hasLeader() {
		for other := range running.Range {
			if other.(*server).isLeader() {
				return other.(*server).ID()
			}
		}
	}
	return 0
}

func (s *server) Lead() uint64                { return uint64(s.Leader()) }
func (s *server) StopNotify() <-chan struct{} { return s.child.Exited }

func (s *server) ReadyNotify() <-chan struct{} {
	process.Await(s.hasLeader)
	ready := make(chan struct{})
	close(ready)
	return ready
}

func (s *server) Alarm(_ context.Context, in *pb.AlarmRequest) (out *pb.AlarmResponse, err error) {
	err = s.member.call(func(ctx context.Context, c *clientv3.Client) error {
		out, err = toGRPC(c).Maintenance.Alarm(ctx, in)
		return err
	})
	return out, err
}

func (s *server) CutPeer(id types.ID)  { withID(id, s.proxy.Block) }
func (s *server) MendPeer(id types.ID) { withID(id, s.proxy.Unblock) }

func withID(id types.ID, action func(*process.Process)) {
	for s := range running.Range {
		if s.(*server).ID() == id {
			action(s.(*server).child)
		}
	}
}

func (m *member) Pause()  { m.eachLink((*process.Proxy).Block) }
func (m *member) Resume() { m.eachLink((*process.Proxy).Unblock) }

func (m *member) eachLink(action func(*process.Proxy, *process.Process)) {
	for other := range running.Range {
		action(m.s.proxy, other.(*server).child)
		action(other.(*server).proxy, m.s.child)
	}
}

// reserved is a listener that only names an address, on which the child process will listen.
type reserved struct {
	net.Listener
	address net.Addr
}

func (r reserved) Addr() net.Addr { return r.address }

func NewListenerWithAddr(_ testutil.TB, text string) net.Listener {
	address, _ := net.ResolveTCPAddr("tcp", text)
	return reserved{address: address}
}

func newLocalListener(t testutil.TB) net.Listener {
	return NewListenerWithAddr(t, process.FreeAddress())
}

func schemeFromTLSInfo(info *transport.TLSInfo) string {
	return map[bool]string{false: "http", true: "https"}[info != nil]
}

// listenGRPC chooses the address that the member's clients use, which may be that of a bridge.
func (m *member) listenGRPC() error {
	url := m.ClientURLs[0]
	if m.useBridge {
		url.Host = process.FreeAddress()
	}
	if !m.useIP {
		url.Host = "localhost:" + url.Port()
	}
	m.grpcURL = url.String()
	return nil
}

func (m *member) flags(peerAddress string) process.Flags {
	progress := m.WatchProgressNotifyInterval
	if progress == 0 {
		progress = v3rpc.GetProgressReportInterval()
	}
	flags := process.Flags{
		"name":                        m.Name,
		"data-dir":                    m.DataDir,
		"listen-client-urls":          m.ClientURLs,
		"advertise-client-urls":       m.ClientURLs,
		"listen-peer-urls":            m.PeerURLs[0].Scheme + "://" + peerAddress,
		"initial-advertise-peer-urls": m.PeerURLs,
		"initial-cluster":             m.InitialPeerURLsMap,
		"initial-cluster-token":       m.InitialClusterToken,
		"initial-cluster-state":       map[bool]string{true: "new", false: "existing"}[m.NewCluster],
		"strict-reconfig-check":       m.StrictReconfigCheck,
		"heartbeat-interval":          m.TickMs,
		"election-timeout":            m.TickMs * uint(m.ElectionTicks),
		"quota-backend-bytes":         m.QuotaBackendBytes,
		"max-txn-ops":                 m.MaxTxnOps,
		"max-request-bytes":           m.MaxRequestBytes,
		"snapshot-count":              m.SnapshotCount,
		"auth-token":                  m.AuthToken,
		"auth-token-ttl":              m.TokenTTL,
		"bcrypt-cost":                 m.BcryptCost,

		"experimental-watch-progress-notify-interval": progress,
	}
	listeners := map[string]*transport.TLSInfo{"": m.ClientTLSInfo, "peer-": m.PeerTLSInfo}
	for prefix, info := range listeners {
		if info == nil {
			continue
		}
		flags[prefix+"cert-file"], flags[prefix+"key-file"] = info.CertFile, info.KeyFile
		flags[prefix+"client-cert-file"] = info.ClientCertFile
		flags[prefix+"client-key-file"] = info.ClientKeyFile
		flags[prefix+"trusted-ca-file"] = info.TrustedCAFile
		flags[prefix+"client-cert-auth"] = info.ClientCertAuth
		versions := map[uint16]string{tls.VersionTLS12: "TLS1.2", tls.VersionTLS13: "TLS1.3"}
		flags["tls-min-version"] = versions[info.MinVersion]
		flags["tls-max-version"] = versions[info.MaxVersion]
		var suites []string
		for _, id := range info.CipherSuites {
			suites = append(suites, tls.CipherSuiteName(id))
		}
		flags["cipher-suites"] = strings.Join(suites, ",")
	}
	return flags
}

func (m *member) Launch() (err error) {
	// One test adds a member at a URL on which it does not listen. raft-kv would refuse to start.
	m.PeerURLs = m.InitialPeerURLsMap[m.Name]
	s := &server{EtcdServer: &etcdserver.EtcdServer{Cfg: m.ServerConfig}, member: m}
	clientAddress, peerAddress := m.ClientURLs[0].Host, process.FreeAddress()
	if s.child, err = process.Start(m.flags(peerAddress)); err != nil {
		return err
	}
	// Until the member listens, its peers must find its port closed.
	listens := func() bool { return process.Listens(peerAddress) && process.Listens(clientAddress) }
	if err = s.child.AwaitOrExit(listens); err != nil {
		return err
	}
	if s.proxy, err = process.NewProxy(m.PeerURLs[0].Host, peerAddress); err != nil {
		s.child.Kill()
		return err
	}
	m.s = s
	running.Store(s, nil)
	if !m.useBridge || m.grpcURL == "" {
		return nil
	}
	_, bridgeAddress, _ := strings.Cut(m.grpcURL, "://")
	listener, err := net.Listen("tcp", bridgeAddress)
	if err == nil {
		m.grpcBridge, err = newBridge(dialer{"tcp", clientAddress}, listener)
	}
	return err
}

func (d dialer) Dial() (net.Conn, error) { return process.Dial(d.addr) }

func (m *member) Close() {
	if _, wasRunning := running.LoadAndDelete(m.s); wasRunning {
		if m.grpcBridge != nil {
			m.Bridge().Close()
		}
		m.s.proxy.Close()
		m.s.child.Kill()
	}
}

// call runs action with a new client of the member.
func (m *member) call(action func(context.Context, *clientv3.Client) error) error {
	direct := *m
	direct.grpcURL = m.URL()
	c, err := NewClientV3(&direct)
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return action(ctx, c)
}

// The remaining functions replace those that use the v2 API.

func alive(members []*member) []*member {
	hasExited := func(m *member) bool { return !m.s.child.IsRunning() }
	return slices.DeleteFunc(slices.Clone(members), hasExited)
}

func (m *member) WaitStarted(testutil.TB) {
	process.Await(func() bool { return m.s.child.Get("/livez") != "" })
}

func (c *cluster) waitVersion() { c.waitLeader(nil, c.Members) }

func (c *cluster) waitLeader(_ testutil.TB, members []*member) int {
	var leaders []*member
	process.Await(func() bool {
		leaders = nil
		for _, m := range alive(members) {
			if !m.isLearner && !m.s.child.IsHealthy() {
				return false
			}
			if m.s.isLeader() {
				leaders = append(leaders, m)
			}
		}
		return len(leaders) == 1
	})
	return slices.Index(members, leaders[0])
}

func (c *cluster) waitMembersMatch(t testutil.TB, want []client.Member) {
	for _, m := range alive(c.Members) {
		var got []client.Member
		list := func(ctx context.Context, c *clientv3.Client) error {
			response, err := toGRPC(c).Cluster.MemberList(ctx, &pb.MemberListRequest{})
			got = nil
			for _, it := range response.GetMembers() {
				urls := append([]string{}, it.ClientURLs...)
				got = append(got, client.Member{Name: it.Name, PeerURLs: it.PeerURLs, ClientURLs: urls})
			}
			return err
		}
		matches := func() bool {
			return m.s.child.IsHealthy() && m.call(list) == nil && isMembersEqual(got, want)
		}
		if err := m.s.child.AwaitOrExit(matches); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *cluster) addMemberByURL(t testutil.TB, via, url string) error {
	index := slices.IndexFunc(c.Members, func(m *member) bool { return m.URL() == via })
	return c.Members[index].call(func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.MemberAdd(ctx, []string{url})
		return err
	})
}

func (c *cluster) removeMember(t testutil.TB, id uint64) error {
	index := slices.IndexFunc(c.Members, func(m *member) bool { return m.ID() == types.ID(id) })
	removed, others := c.Members[index], slices.Delete(slices.Clone(c.Members), index, index+1)
	err := alive(others)[0].call(func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.MemberRemove(ctx, id)
		return err
	})
	if err == nil {
		// A removed member must exit by itself.
		<-removed.StopNotify()
		removed.Terminate(t)
		c.Members = others
		c.waitMembersMatch(t, c.HTTPMembers())
	}
	return err
}

// clusterMustProgress checks that a write through the first member reaches all of them.
func clusterMustProgress(t testutil.TB, members []*member) {
	key := time.Now().String()
	put := func(ctx context.Context, c *clientv3.Client) error {
		_, err := c.Put(ctx, key, "")
		return err
	}
	process.Await(func() bool { return members[0].call(put) == nil })
	for _, m := range members {
		get := func(ctx context.Context, c *clientv3.Client) error {
			response, err := c.Get(ctx, key)
			if err == nil && response.Count != 1 {
				t.Fatalf("%s lacks an acknowledged write", m.Name)
			}
			return err
		}
		process.Await(func() bool { return m.call(get) == nil })
	}
}
