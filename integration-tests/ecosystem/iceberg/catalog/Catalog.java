import java.net.InetSocketAddress;
import java.util.HashMap;
import org.apache.iceberg.jdbc.JdbcCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/** Catalog KEY=VALUE...: serves Iceberg's REST catalog on loopback. Its own launcher uses all interfaces. */
public class Catalog {
    public static void main(String[] arguments) throws Exception {
        var settings = new HashMap<String, String>();
        for (var argument : arguments) {
            var parts = argument.split("=", 2);
            settings.put(parts[0], parts[1]);
        }
        var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(settings.remove("port"))));
        var tables = new JdbcCatalog();
        tables.initialize("lake", settings);
        var routes = new ServletContextHandler();
        routes.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(tables)), "/*");
        server.setHandler(routes);
        server.start();
    }
}
