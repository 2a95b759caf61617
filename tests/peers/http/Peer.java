import java.io.IOException;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import org.apache.hc.client5.http.classic.HttpClient;
import org.apache.hc.client5.http.classic.methods.HttpPost;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.core5.http.io.entity.EntityUtils;
import org.apache.hc.core5.http.io.entity.StringEntity;

/**
 * Two HTTP clients with their default settings. The {@link Orders} are {@code Apache <url>} and {@code OkHttp <url>}.
 * Each sends one POST and reads the whole response. The answer is its status, or {@code failed}.
 */
public class Peer {
    private static final HttpClient APACHE = HttpClients.createDefault();
    private static final OkHttpClient OK_HTTP = new OkHttpClient();

    public static void main(String[] arguments) {
        Orders.serve(words -> {
            try {
                return String.valueOf(words[1].equals("Apache") ? apache(words[2]) : okHttp(words[2]));
            } catch (IOException error) {
                System.err.println(error);
                return "failed";
            }
        });
    }

    private static int apache(String url) throws IOException {
        HttpPost post = new HttpPost(url);
        post.setEntity(new StringEntity("order"));
        return APACHE.execute(post, response -> {
            EntityUtils.toString(response.getEntity());
            return response.getCode();
        });
    }

    private static int okHttp(String url) throws IOException {
        Request post = new Request.Builder().url(url).post(RequestBody.create("order".getBytes())).build();
        try (Response response = OK_HTTP.newCall(post).execute()) {
            response.body().string();
            return response.code();
        }
    }
}
