// SPDX-License-Identifier: Apache-2.0
// Usage: java TomcatPages.java PORT PAGE... Each page's servlet responds with its path, the host and the role.
import jakarta.servlet.http.HttpServlet;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.io.IOException;
import java.util.Objects;
import org.apache.catalina.Context;
import org.apache.catalina.startup.Tomcat;

public class TomcatPages {
    static class Page extends HttpServlet {
        private final String page;

        Page(String page) {
            this.page = page;
        }

        @Override
        protected void doGet(HttpServletRequest request, HttpServletResponse response) throws IOException {
            String role = Objects.requireNonNullElse(request.getHeader("x-role"), "");
            response.getWriter().print(page + "|" + request.getServerName() + "|" + role);
        }
    }

    public static void main(String[] arguments) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(arguments[0]));
        tomcat.getConnector().setProperty("address", "127.0.0.1");
        Context context = tomcat.addContext("", null);
        Tomcat.addServlet(context, "other", new Page("")).addMapping("/");
        for (int index = 1; index < arguments.length; index++) {
            Tomcat.addServlet(context, arguments[index], new Page(arguments[index])).addMapping(arguments[index]);
        }
        tomcat.start();
        tomcat.getServer().await();
    }
}
