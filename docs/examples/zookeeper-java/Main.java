// ZooKeeper through its Java client: one session per client, and one znode per key.
import com.google.gson.*;
import java.io.*;
import java.net.Socket;
import java.util.*;
import java.util.concurrent.*;
import org.apache.zookeeper.*;
import org.apache.zookeeper.data.Stat;

public class Main {
    record Session(ZooKeeper zk, String host, int port) {}

    static final Map<Long, Session> sessions = new ConcurrentHashMap<>();
    static final ExecutorService pool = Executors.newCachedThreadPool();

    static void write(ZooKeeper zk, String path, byte[] data) throws Exception {
        try {
            zk.create(path, data, ZooDefs.Ids.OPEN_ACL_UNSAFE, CreateMode.PERSISTENT);
        } catch (KeeperException.NodeExistsException exists) {
            zk.setData(path, data, -1);
        }
    }

    static Object perform(JsonObject r) throws Exception {
        long client = r.get("client").getAsLong();
        Session session = sessions.get(client);
        String path = r.has("key") ? "/" + r.get("key").getAsString() : null;
        switch (r.get("op").getAsString()) {
            case "connect" -> {
                String host = r.get("host").getAsString();
                int port = r.get("port").getAsInt();
                var connected = new CountDownLatch(1);
                var zk = new ZooKeeper(host + ":" + port, 10_000, event -> connected.countDown());
                sessions.put(client, new Session(zk, host, port));
                if (!connected.await(r.get("timeout_ms").getAsLong(), TimeUnit.MILLISECONDS)) {
                    zk.close();
                    throw new TimeoutException();
                }
            }
            case "close" -> {
                if (sessions.remove(client) != null) pool.submit(() -> session.zk.close(1000));
            }
            case "read" -> {
                write(session.zk, "/barrier", new byte[0]); // a write goes through a quorum; sync() does not
                if (session.zk.exists(path, false) == null) return null;
                return JsonParser.parseString(new String(session.zk.getData(path, false, null)));
            }
            case "write" -> write(session.zk, path, bytes(r, "value"));
            case "cas" -> {
                var stat = new Stat();
                if (!Arrays.equals(session.zk.getData(path, false, stat), bytes(r, "expected"))) return false;
                return session.zk.setData(path, bytes(r, "new"), stat.getVersion()) != null;
            }
            case "status" -> {
                try (var socket = new Socket(session.host, session.port)) {
                    socket.setSoTimeout(2000);
                    socket.getOutputStream().write("srvr".getBytes());
                    String report = new String(socket.getInputStream().readAllBytes());
                    return report.contains("Mode: leader") ? "leader" : report.contains("Mode:") ? "follower" : null;
                }
            }
        }
        return null;
    }

    static byte[] bytes(JsonObject request, String field) {
        return request.get(field).toString().getBytes();
    }

    public static void main(String[] arguments) {
        var gson = new GsonBuilder().serializeNulls().create();
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> pool.execute(() -> {
            var request = JsonParser.parseString(line).getAsJsonObject();
            var response = new HashMap<String, Object>(Map.of("id", request.get("id")));
            try {
                response.put("value", perform(request));
            } catch (KeeperException.BadVersionException | KeeperException.NoNodeException error) {
                response.putAll(Map.of("error", error.code().name(), "outcome", "failed"));
            } catch (Exception error) {
                response.put("error", error.getClass().getSimpleName());
            }
            System.out.println(gson.toJson(response));
        }));
        System.exit(0);
    }
}
