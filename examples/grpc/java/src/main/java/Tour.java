import static com.google.protobuf.ByteString.copyFromUtf8;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.gson.Gson;
import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.rpc.ErrorInfo;
import dev.trilith.v1.BeginWatch;
import dev.trilith.v1.Compare;
import dev.trilith.v1.Condition;
import dev.trilith.v1.Event;
import dev.trilith.v1.Interest;
import dev.trilith.v1.Item;
import dev.trilith.v1.KVGrpc;
import dev.trilith.v1.ModifyRequest;
import dev.trilith.v1.Operation;
import dev.trilith.v1.PutRequest;
import dev.trilith.v1.ScanRequest;
import dev.trilith.v1.TxnRequest;
import dev.trilith.v1.WatchRequest;
import dev.trilith.v1.WatchResponse;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusException;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Predicate;

/** Conditions, transactions, pages, a watch and errors, with generated stubs. It checks its results. */
public class Tour {
  private final KVGrpc.KVBlockingV2Stub kv;

  Tour(ManagedChannel channel) {
    kv = KVGrpc.newBlockingV2Stub(channel);
  }

  public static void main(String[] arguments) throws Exception {
    ManagedChannel channel = connect();
    try {
      new Tour(channel).run();
    } finally {
      channel.shutdownNow();
    }
  }

  @SuppressWarnings("unchecked")
  // [connect]
  static ManagedChannel connect() throws IOException {
    System.setProperty("networkaddress.cache.ttl", "1");
    String folder = System.getenv("TRILITH_USER_FOLDER");
    ManagedChannelBuilder<?> builder;
    if (folder == null) {
      String endpoint = System.getenv().getOrDefault("TRILITH_ENDPOINT", "localhost:7400");
      builder = Grpc.newChannelBuilder(endpoint, InsecureChannelCredentials.create());
    } else {
      var tls = TlsChannelCredentials.newBuilder().trustManager(Path.of(folder, "ca.crt").toFile()).build();
      String login = read(folder, "username") + ":" + read(folder, "password");
      var headers = new Metadata();
      headers.put(
          Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER),
          "Basic " + Base64.getEncoder().encodeToString(login.getBytes(UTF_8)));
      builder = Grpc.newChannelBuilder(read(folder, "grpc-target"), tls)
          .intercept(MetadataUtils.newAttachHeadersInterceptor(headers));
    }
    var config = new InputStreamReader(Tour.class.getResourceAsStream("retry-all.json"), UTF_8);
    return builder
        .defaultServiceConfig(new Gson().fromJson(config, Map.class))
        .keepAliveTime(10, TimeUnit.SECONDS)
        .keepAliveTimeout(5, TimeUnit.SECONDS)
        .build();
  }

  static String read(String folder, String key) throws IOException {
    return Files.readString(Path.of(folder, key)).strip();
  }

  // [end]
  static String newId() {
    return UUID.randomUUID().toString();
  }

  void run() throws Exception {
    ByteString key = copyFromUtf8("{hall}/seats");
    var put = PutRequest.newBuilder().setKey(key).setValue(copyFromUtf8("15"));
    long version = kv.put(put.setRequestId(newId()).build()).getVersion();

    try {
      kv.put(put.setCondition(Condition.newBuilder().setExists(false)).setRequestId(newId()).build());
      throw new AssertionError("the condition did not fail");
    } catch (StatusException error) {
      for (Any detail : StatusProto.fromThrowable(error).getDetailsList()) {
        if (detail.is(ErrorInfo.class)) {
          ErrorInfo info = detail.unpack(ErrorInfo.class);
          System.out.println(info.getReason() + " " + info.getMetadataOrThrow("currentVersion"));
        }
      }
    }

    var booking = TxnRequest.newBuilder()
        .addCompares(Compare.newBuilder().setKey(key).setVersionEquals(version))
        .addThen(Operation.newBuilder().setModify(ModifyRequest.newBuilder().setKey(key).setAdd(-1)))
        .setRequestId(newId());
    assert kv.txn(booking.build()).getResults(0).getModify().getNumber() == 14;

    List<Item> items = new ArrayList<>();
    scan(copyFromUtf8("{hall}/"), items::add);
    assert items.size() == 1;

    Map<ByteString, ByteString> cache = new HashMap<>();
    follow(copyFromUtf8("{hall}/"), cache::clear, response -> {
      for (Event event : response.getEventsList()) {
        cache.compute(event.getKey(), (ignored, old) -> event.hasItem() ? event.getItem().getValue() : null);
      }
      return !response.getItemsSent();
    });
    assert cache.equals(Map.of(key, copyFromUtf8("14")));
  }

  /** Visits the items of a prefix. After a transient error, it continues with the next page. */
  void scan(ByteString prefix, Consumer<Item> visit) throws Exception {
    var request = ScanRequest.newBuilder().setPrefix(prefix);
    for (; ; Thread.sleep(200)) {
      try {
        var pages = kv.scan(request.build());
        for (var page = pages.read(); page != null; page = pages.read()) {
          page.getItemsList().forEach(visit);
          if (page.getCursor().isEmpty()) {
            return;
          }
          request.setCursor(page.getCursor());
        }
      } catch (StatusException error) {
        throwUnlessTransient(error);
      }
    }
  }

  /** Passes the items of a prefix to `apply`, then their changes, until it returns false. */
  void follow(ByteString prefix, Runnable reset, Predicate<WatchResponse> apply) throws Exception {
    var begin = BeginWatch.newBuilder().addInterests(Interest.newBuilder().setPrefix(prefix));
    for (; ; Thread.sleep(200)) {
      if (begin.getToken().isEmpty()) {
        reset.run();
      }
      var call = kv.watch();
      try {
        call.write(WatchRequest.newBuilder().setBegin(begin.setWithItems(begin.getToken().isEmpty())).build());
        for (var response = call.read(); response != null; response = call.read()) {
          if (response.getEventsList().stream().anyMatch(event -> event.getKind() == Event.Kind.KIND_CLEAR)) {
            begin.clearToken();
            break;
          }
          if (!apply.test(response)) {
            return;
          }
          begin.setToken(response.getToken());
        }
      } catch (StatusException error) {
        if (error.getStatus().getCode() == Status.Code.OUT_OF_RANGE) { // The changes since the token are gone.
          begin.clearToken();
        } else {
          throwUnlessTransient(error);
        }
      } finally {
        call.cancel("the watch ends", null);
      }
    }
  }

  static void throwUnlessTransient(StatusException error) throws StatusException {
    if (!List.of(Status.Code.UNAVAILABLE, Status.Code.UNKNOWN).contains(error.getStatus().getCode())) {
      throw error;
    }
  }
}
