import java.util.List;

/** Node 0 is elected and commits an entry. Node 1 then restarts without it. */
public final class LostEntry {
  public static void main(String[] arguments) {
    Tracer leader = new Tracer(0);
    Tracer follower = new Tracer(1);
    state(leader, "candidate", 0, List.of());
    transmit(leader, follower, 0, "RequestVote", "term", 1, "lastLogIndex", 0);
    state(follower, "follower", 0, List.of());
    transmit(follower, leader, 1, "RequestVoteReply", "term", 1, "voteGranted", true);
    state(leader, "leader", 0, List.of(1));
    transmit(leader, follower, 0, "AppendEntries",
        "term", 1, "leaderCommit", 0, "prevLogIndex", 0, "entries", List.of(1));
    state(follower, "follower", 0, List.of(1));
    transmit(follower, leader, 1, "AppendEntriesReply",
        "term", 1, "success", true, "matchIndex", 1);
    state(leader, "leader", 1, List.of(1));
    leader.event("apply", "index", 1, "command", "x=\"\\1\"\n");
    follower.event("crash");
    Tracer restarted = new Tracer(1);
    state(follower, "leader", 0, List.of(1));
    state(restarted, "follower", 0, List.of());
  }

  static void state(Tracer node, String role, int commit, List<Integer> terms) {
    node.state(1, terms, "term", 1, "role", role, "votedFor", 0, "commitIndex", commit);
  }

  static void transmit(Tracer sender, Tracer recipient, int from, String type, Object... fields) {
    sender.send(1 - from, type, fields);
    recipient.recv(from, type, fields);
  }
}
