import java.util.ArrayList;
import java.util.List;

/**
 * Writes the trace of one Raft node. docs/learn/traces.md describes the format.
 *
 * <p>Create a Tracer whenever a node starts. Fields are names and values in turn, as in {@code
 * send(2, "RequestVoteReply", "term", 3, "voteGranted", true)}. Give entries as a list of terms.
 */
public final class Tracer {
  private final int node;
  private boolean crashed;
  private long first;
  private List<Number> log = List.of();

  public Tracer(int node) {
    this.node = node;
    event("start");
  }

  /** After "crash" this writes nothing, although threads of the node may run on. */
  public void event(String event, Object... fields) {
    write(event, "", fields);
  }

  /** {@code first} is the index of the first term. Only those that have changed are written. */
  public synchronized void state(long first, List<? extends Number> terms, Object... fields) {
    int same = 0;
    int shared = first == this.first ? Math.min(terms.size(), log.size()) : 0;
    while (same < shared && terms.get(same).equals(log.get(same))) {
      same++;
    }
    this.first = first;
    log = new ArrayList<>(terms);
    write("state", json("firstIndex", first + same, "log", log.subList(same, log.size())), fields);
  }

  public void send(int to, String type, Object... fields) {
    write("send", json("to", to, "type", type), fields);
  }

  public void recv(int from, String type, Object... fields) {
    write("recv", json("from", from, "type", type), fields);
  }

  private synchronized void write(String event, String head, Object[] fields) {
    if (!crashed) {
      crashed = event.equals("crash");
      System.out.println("{\"node\":" + node + json("event", event) + head + json(fields) + "}");
    }
  }

  private static String json(Object... fields) {
    StringBuilder text = new StringBuilder();
    for (int i = 0; i < fields.length; i += 2) {
      Object value = fields[i + 1];
      boolean isJson = value instanceof Number || value instanceof Boolean || value instanceof List;
      if (value != null && !isJson) {
        String escaped = value.toString().replace("\\", "\\\\").replace("\"", "\\\"");
        value = '"' + escaped.replaceAll("\\p{Cntrl}", " ") + '"';
      }
      text.append(",\"").append(fields[i]).append("\":").append(value);
    }
    return text.toString();
  }
}
